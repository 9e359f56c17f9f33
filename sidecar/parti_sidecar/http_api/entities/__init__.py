"""The HTTP route that calls entities, whichever language they are written in."""
