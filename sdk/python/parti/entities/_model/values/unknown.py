"""Detection of saved data that the running code does not know, at any depth.

All functions work on decoded MessagePack. `stored` is what the database holds, and `known` is the
same value after this code has decoded and encoded it. Keys that only `stored` has are unknown.
Sets are lists here, and decoding may have changed their order.
"""

from collections import Counter, defaultdict
from itertools import chain
from typing import Any, Final

from parti.entities._model.values.plain import RecordKey

_NESTED: Final = (dict, list)


def paths(stored: Any, known: Any) -> list[str]:
    """Return the distinct paths of unknown data, such as `.*.note`; `*` is any item of a list."""
    found: list[str] = []
    if isinstance(stored, dict) and isinstance(known, dict):
        found = _in_map(stored, known)
    elif isinstance(stored, list) and isinstance(known, list):
        found = [f".*{x}" for x in dict.fromkeys(chain.from_iterable(map(paths, stored, known)))]
        if len(stored) > len(known):
            found.append(f".{len(known)}")
        if found and _width(stored) <= _width(known) and _places(stored) <= _places(known):
            return []  # nothing is missing; the items are only in another order
    return [*dict.fromkeys(found)] if len(found) > 1 else found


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
    has_other_keys = False
    for key, value in stored.items():
        if key in known:
            if isinstance(value, _NESTED) and value != known[key]:
                found += [f".{key}{path}" for path in paths(value, known[key])]
        elif _is_name(key):
            found.append(f".{key}")
        else:
            has_other_keys = True
    for entry, twin in zip(stored.items(), known.items(), strict=False) if has_other_keys else ():
        if entry[0] not in known and isinstance(entry[0], RecordKey | tuple):
            found += paths([*entry], [*twin])  # decoding keeps the order of the keys
    return found


def _is_name(key: Any) -> bool:
    """Return whether a dict key can be a field name. Other keys, such as frozensets, may be encoded
    differently without being unknown data.
    """
    return isinstance(key, str)


def _width(items: list[Any]) -> int:
    """Count the direct parts of all items, which is much quicker than `_places`."""
    return sum(len(x) for x in items if isinstance(x, _NESTED))


def _places(value: Any) -> Counter[str]:
    """Count the parts of a value by their paths, which lack the positions in lists."""
    found: Counter[str] = Counter()
    pending = [("", [value])]
    for path, column in pending:
        found[path] += len(column)
        if not any(issubclass(cls, _NESTED) for cls in {*map(type, column)}):
            continue
        parts: dict[Any, list[Any]] = defaultdict(list)
        for node in column:
            if isinstance(node, dict):
                for key, item in node.items():
                    parts[key].append(item)
            elif isinstance(node, list):
                parts["*"] += node
        pending += [(f"{path}.{x if _is_name(x) else '*'}", y) for x, y in parts.items()]
    return found
