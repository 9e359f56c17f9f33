"""The loop over every value of an entity's state, in a module of its own so that it is compiled."""

from collections.abc import Iterable


def all_of_types(values: Iterable[object], classes: frozenset[type]) -> bool:
    """Return whether the exact type of each value is one of `classes`; a subclass is not."""
    accepted: object = None  # neighbours mostly have the same type, which spares the lookup
    for value in values:
        if type(value) is not accepted:
            accepted = type(value)
            if accepted not in classes:
                return False
    return True
