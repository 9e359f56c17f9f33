"""Stored and transmitted formats that several processes read."""
