"""Durable storage of one member; `base` has the protocol, and `sqlite` implements it."""
