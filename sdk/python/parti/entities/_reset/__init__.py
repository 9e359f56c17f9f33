"""Empties an entity database that no worker uses, for `parti entities reset`."""
