"""The blocking client and the event loop that runs behind it."""
