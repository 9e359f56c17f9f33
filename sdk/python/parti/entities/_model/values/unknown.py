"""Preservation of saved data that the running code does not know, at any depth.

All functions work on decoded MessagePack. `stored` is what the database holds, and `known` is the
same value after this code has decoded and encoded it. Keys that only `stored` has are unknown.
Sets are lists here, and decoding may have changed their order.
"""

from __future__ import annotations

from collections import Counter, defaultdict, deque
from collections.abc import Iterator
from typing import Any

from parti.entities._model.values.plain import pack


class AmbiguousChangeError(ValueError):
    """After a change, it is unclear to which item of a list some unknown data belongs."""


def paths(stored: Any, known: Any) -> list[str]:
    """Return the distinct paths of unknown data, such as `.*.note`; `*` is any item of a list."""
    found: list[str] = []
    if isinstance(stored, dict) and isinstance(known, dict):
        for key, value in stored.items():
            if key in known:
                found += (f".{key}{path}" for path in paths(value, known[key]))
            elif _is_name(key):
                found.append(f".{key}")
    elif isinstance(stored, list) and isinstance(known, list):
        for pair in zip(stored, known, strict=False):
            found += (f".*{path}" for path in paths(*pair))
        if len(stored) > len(known):
            found.append(f".{len(known)}")
        if found and Counter(_places(stored)) <= Counter(_places(known)):
            return []  # nothing is missing; the items are only in another order
    return list(dict.fromkeys(found))


def merged(stored: Any, known: Any, changed: Any) -> Any:
    """Return the modified value `changed`, plus the saved data that this code does not know and
    whose enclosing parts still exist.
    """
    if type(changed) is not type(known) or not paths(stored, known):
        return changed
    if isinstance(known, dict):
        result = {
            key: merged(stored[key], known[key], value) if key in known and key in stored else value
            for key, value in changed.items()
        }
        extra = (key for key in stored if _is_name(key) and key not in known and key not in changed)
        return result | {key: stored[key] for key in extra}
    if changed == known:
        return stored
    if len(stored) != len(known) or not all(map(_correspond, stored, known)):
        raise AmbiguousChangeError
    origins = _origins(stored, known, changed)
    return [
        item if at is None else merged(stored[at], known[at], item)
        for item, at in zip(changed, origins, strict=True)
    ]


def _is_name(key: Any) -> bool:
    """Return whether a dict key can be a field name. Other keys, such as frozensets, may be encoded
    differently without being unknown data.
    """
    return isinstance(key, str)


def _places(value: Any, path: str = "") -> Iterator[str]:
    """Yield the path of every part of a value, without the positions in lists."""
    yield path
    if isinstance(value, dict):
        for key, item in value.items():
            yield from _places(item, f"{path}.{key if _is_name(key) else '*'}")
    elif isinstance(value, list):
        for item in value:
            yield from _places(item, f"{path}.*")


def _correspond(stored: Any, known: Any) -> bool:
    """Return whether two items are versions of one record. Decoding reorders the items of sets."""
    if isinstance(stored, dict) and isinstance(known, dict):
        return all(_correspond(stored[key], known[key]) for key in stored.keys() & known.keys())
    return isinstance(stored, list) or pack(stored) == pack(known)


def _origins(stored: list[Any], known: list[Any], changed: list[Any]) -> list[int | None]:
    """Return for each item of `changed` its former index, or None if it is new."""
    places: dict[bytes, deque[int]] = defaultdict(deque)
    origins: list[int | None] = [None] * len(changed)
    for at, item in enumerate(known):
        if len(changed) >= len(known) and changed[at] == item:
            origins[at] = at
        else:
            places[pack(item)].append(at)
    for at, item in enumerate(changed):
        if origins[at] is None and (former := places.get(pack(item))):
            origins[at] = former.popleft()
    gone = [at for left in places.values() for at in left]
    if None not in origins or not any(paths(stored[at], known[at]) for at in gone):
        return origins
    # Some list items were removed and others added. Treat them as edits of the same items only if
    # they were edited in place.
    moved = any(origin not in (None, at) for at, origin in enumerate(origins))
    if moved or len(changed) < len(known) or not _edited_in_place(gone, known, changed):
        raise AmbiguousChangeError
    return [at if at < len(known) else None for at in range(len(changed))]


def _edited_in_place(edited: list[int], known: list[Any], changed: list[Any]) -> bool:
    """Return whether each old list item resembles the new one at its index more than the others."""
    new = [*edited, *range(len(known), len(changed))]
    return all(
        _likeness(known[at], changed[at]) > _likeness(known[at], changed[other])
        for at in edited
        for other in new
        if other != at
    )


def _likeness(one: Any, other: Any) -> int:
    """Return the number of equal values under equal keys."""
    if isinstance(one, dict) and isinstance(other, dict):
        return sum(_likeness(one[key], other[key]) for key in one.keys() & other.keys())
    return int(one == other)
