"""Named items: sets that clients change, and a coroutine for each item at its owner."""
