"""Sentinels, such as pydantic's `MISSING`, which stand for their own type in an annotation.

The plain form of a sentinel is its name. Other modules work with classes, so an annotation gives
each sentinel a class of which it is the only instance.
"""

import functools
from typing import Any, Final

_MODULES: Final = ("builtins", "typing_extensions")


class SentinelClass(type):
    """The class that stands for one sentinel."""

    sentinel: Any

    def __instancecheck__(cls, value: object) -> bool:
        return value is cls.sentinel


def is_sentinel_type(cls: type) -> bool:
    """Return whether a class is `sentinel` of Python 3.15, or its backport."""
    return cls.__name__ == "sentinel" and cls.__module__ in _MODULES


def is_sentinel(value: object) -> bool:
    """Return whether a value is a sentinel."""
    return is_sentinel_type(type(value))


@functools.cache
def class_of(sentinel: Any) -> SentinelClass:
    """Return the class that has the name and the module of a sentinel."""
    attributes = {"sentinel": sentinel, "__module__": sentinel.__module__}
    return SentinelClass(sentinel.__name__, (), attributes)
