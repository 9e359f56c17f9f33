"""What an entity is and how it is called: all that callers and workers have in common."""
