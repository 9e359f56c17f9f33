"""The seeds of a random test, from the environment."""

from __future__ import annotations

import os


def seeds_from(variable: str, count: int) -> range:
    """Return the seeds that a variable names, as `7` or `0-999`, or else the first `count`."""
    first, _, last = os.environ.get(variable, f"0-{count - 1}").partition("-")
    return range(int(first), int(last or first) + 1)
