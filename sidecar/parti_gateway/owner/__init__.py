"""The half of the gateway that admits streams and delivers them to the local server."""
