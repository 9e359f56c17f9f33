"""Framed streams over sockets, between members and between a sidecar and its application."""
