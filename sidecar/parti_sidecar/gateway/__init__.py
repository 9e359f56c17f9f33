"""Runs the gateway process (`parti_gateway`), and attaches it to the router as the worker."""
