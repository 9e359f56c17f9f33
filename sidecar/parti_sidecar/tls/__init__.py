"""TLS termination for the network ports, with certificate reloading."""
