"""The owning side of the message path: admits messages to the worker, in order and by epoch."""
