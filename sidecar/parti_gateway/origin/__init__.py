"""The half of the gateway that accepts clients and sends their requests to the owners."""
