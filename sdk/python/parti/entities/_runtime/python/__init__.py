"""Runs entities that are written in Python: their methods, objects and background tasks."""
