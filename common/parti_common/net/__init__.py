"""Addresses, sockets, TLS credentials and gRPC channels."""
