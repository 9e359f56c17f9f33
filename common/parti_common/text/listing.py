"""Shorten a list of names for a message."""

from collections.abc import Sequence


def first_of(
    names: Sequence[object], most: int, *, total: int | None = None, separator: str = ", "
) -> str:
    """Return the first `most` names and the number of the others, as in "a, b and 3 more".

    `total` is the number of all names, if `names` has only some of them.
    """
    shown = names[:most]
    more = (len(names) if total is None else total) - len(shown)
    return separator.join(map(str, shown)) + (f" and {more} more" if more > 0 else "")
