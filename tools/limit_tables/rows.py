"""A row of a table of limits, and the texts that several tables use."""

from typing import NamedTuple

from parti_shard.limits import RouterLimits

ROUTER = RouterLimits()
TOO_LARGE = "`PAYLOAD_TOO_LARGE`"
INVALID = "`INVALID_ARGUMENT`"
OVERLOADED = "`OVERLOADED`"
FEW_FILES = "; fewer if open files are scarce"
BOUNDARY_TEST = "::test_the_limit_passes_and_one_more_is_refused_by_name"
SIDECAR_TEST = f"process/limits/test_boundaries.py{BOUNDARY_TEST}"
ENTITY_TEST = f"parti/entities/test_boundaries.py{BOUNDARY_TEST}"
ORIGIN_TEST = "parti_shard/origin/test_origin.py::test_"


class Limit(NamedTuple):
    """A row of a table of limits."""

    what: str
    value: str
    beyond: str
    tests: tuple[str, ...]


def row(what: str, value: int | str, beyond: str, *tests: str) -> Limit:
    """Return a row; a number is a count."""
    return Limit(what, f"{value:,}" if isinstance(value, int) else value, beyond, tests)


def size(size_bytes: int) -> str:
    """Return a size in the largest unit that divides it."""
    for unit, shift in (("MiB", 20), ("KiB", 10)):
        if size_bytes % (1 << shift) == 0:
            return f"{size_bytes >> shift:,} {unit}"
    return f"{size_bytes:,} bytes"


def span(span_ms: float) -> str:
    """Return a duration in seconds."""
    return f"{span_ms / 1000:,g} s"


def named(name: str, value: int | str) -> str:
    """Return the value of a fixed limit, with the name that errors and metrics give it."""
    return f"{value:,} (`{name}`)" if isinstance(value, int) else f"{value} (`{name}`)"


def setting(name: str, default: str) -> str:
    """Return the value of a limit that a setting changes."""
    return f"`{name}`, by default {default}"
