"""Pure functions that decide which member should own which partition."""
