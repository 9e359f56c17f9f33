"""The client of the key-value store, with locks, elections and item sets."""
