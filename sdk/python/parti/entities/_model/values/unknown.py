"""Detection of saved data that the running code does not know, at any depth.

All functions work on decoded MessagePack. `stored` is what the database holds, and `known` is the
same value after this code has decoded and encoded it. Keys that only `stored` has are unknown.
Sets are lists here, and decoding may have changed their order.
"""

from collections import Counter
from collections.abc import Iterator
from typing import Any

from parti.entities._model.values.plain import RecordKey


def paths(stored: Any, known: Any) -> list[str]:
    """Return the distinct paths of unknown data, such as `.*.note`; `*` is any item of a list."""
    found: list[str] = []
    if isinstance(stored, dict) and isinstance(known, dict):
        found = _in_map(stored, known)
    elif isinstance(stored, list) and isinstance(known, list):
        for pair in zip(stored, known, strict=False):
            found += (f".*{path}" for path in paths(*pair))
        if len(stored) > len(known):
            found.append(f".{len(known)}")
        if found and Counter(_places(stored)) <= Counter(_places(known)):
            return []  # nothing is missing; the items are only in another order
    return list(dict.fromkeys(found))


def contains(whole: Any, part: Any) -> bool:
    """Return whether two values are equal, except for further keys in the maps of the first."""
    if isinstance(whole, dict) and isinstance(part, dict):
        return all(key in whole and contains(whole[key], item) for key, item in part.items())
    if isinstance(whole, list) and isinstance(part, list) and len(whole) == len(part):
        in_order = all(map(contains, whole, part))
        return in_order or sorted(map(repr, whole)) == sorted(map(repr, part))
    return bool(whole == part)


def _in_map(stored: dict[Any, Any], known: dict[Any, Any]) -> list[str]:
    found: list[str] = []
    for key, value in stored.items():
        if key in known:
            found += (f".{key}{path}" for path in paths(value, known[key]))
        elif _is_name(key):
            found.append(f".{key}")
    for entry, twin in zip(stored.items(), known.items(), strict=False):
        if entry[0] not in known and isinstance(entry[0], RecordKey | tuple):
            found += paths([*entry], [*twin])  # decoding keeps the order of the keys
    return found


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
