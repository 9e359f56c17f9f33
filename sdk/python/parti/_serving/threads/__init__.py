"""The threads in which plain handlers and callbacks run."""
