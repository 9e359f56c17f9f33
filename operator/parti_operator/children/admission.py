"""Detect edits to a child while tolerating the changes of admission webhooks. Pure.

A mutating webhook may replace values (such as images with a mirror's) or extend lists on every
write, so reverting its changes would never end. Field ownership distinguishes the two (see
`ownership`): an edited field has another manager, a mutated field does not. This only holds while
the live object's spec hash matches the desired one. These differences always count as edits:

- a missing field, because a manager that removes a field does not own it afterwards;
- the child's own metadata and the replica count, because their managers are not tracked.

If a webhook causes such a difference, `admitted` keeps the repair from being repeated.
"""

import json
from collections.abc import Mapping, Sequence
from typing import Any

from parti_operator.children.comparing import differs
from parti_operator.children.ownership import entries_of_others, item_key
from parti_operator.names import SPEC_HASH_ANNOTATION

_REPLICAS = "replicas"
# Keys that identify the items of lists with per-item ownership. For all other lists, the API server
# records only the owner of the whole list.
_ITEM_KEYS = ("name", "ip", "mountPath", "containerPort", "port", "topologyKey")

# The fields that other server-side apply managers own at one path; {} means the whole value.
Fields = Sequence[Mapping[str, Any]]
# The fields that they own in the items of a list, by the names and then the values of the keys.
_Index = dict[tuple[str, ...], dict[str, list[Mapping[str, Any]]]]


def must_be_written(wanted: Mapping[str, Any], live: Mapping[str, Any]) -> bool:
    """Return whether `live` differs from `wanted` by more than defaults and admission changes."""
    return differs(wanted, live) and differs(_as_admitted(wanted, live), live)


def spec_hash(child: Mapping[str, Any]) -> Any:
    """Return the child's spec-hash annotation, which identifies the desired state last applied."""
    return (child["metadata"].get("annotations") or {}).get(SPEC_HASH_ANNOTATION)


def _as_admitted(wanted: Mapping[str, Any], live: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return `wanted` with the live changes that only the API server or a webhook can have made."""
    if spec_hash(wanted) != spec_hash(live):
        return wanted
    others = [entry["fieldsV1"] for entry in entries_of_others(live["metadata"])]
    made = {key: _value(wanted[key], live.get(key), _below(others, key)) for key in wanted}
    return {**made, "metadata": wanted["metadata"]}


def _value(wanted: Any, found: Any, others: Fields) -> Any:
    if found is None or not all(others):
        return wanted
    if isinstance(wanted, dict) and isinstance(found, dict):
        return _object(wanted, found, others)
    if isinstance(wanted, list) and isinstance(found, list) and any(map(_keys_of, wanted)):
        return _list(wanted, found, others)
    return found


def _object(wanted: Mapping[str, Any], found: Mapping[str, Any], others: Fields) -> dict[str, Any]:
    added = {key: value for key, value in found.items() if not _below(others, key)}
    known = {key: _value(wanted[key], found.get(key), _below(others, key)) for key in wanted}
    if _REPLICAS in wanted:
        known[_REPLICAS] = wanted[_REPLICAS]
    return {**added, **known}


def _list(wanted: Sequence[Any], found: Sequence[Any], others: Fields) -> Sequence[Any]:
    """Return the wanted items in order, interleaved with live items that no other manager owns."""
    missing, made, index = list(wanted), [], _index(others)
    for item in found:
        owned = _of_item(index, item)
        if missing and _keys_of(missing[0]) == _keys_of(item):
            made.append(_value(missing.pop(0), item, owned))
        elif owned:
            return wanted
        else:
            made.append(item)
    return wanted if missing else made


def _keys_of(item: Any) -> dict[str, Any]:
    return {key: item[key] for key in _ITEM_KEYS if key in item} if isinstance(item, dict) else {}


def _below(others: Fields, key: str) -> Fields:
    return [fields[f"f:{key}"] for fields in others if f"f:{key}" in fields]


def _index(others: Fields) -> _Index:
    index: _Index = {}
    for fields in others:
        for key, inner in fields.items():
            if key.startswith("k:"):
                keys = json.loads(key[2:])
                index.setdefault(tuple(keys), {}).setdefault(item_key(keys, keys), []).append(inner)
    return index


def _of_item(index: _Index, item: Mapping[str, Any]) -> Fields:
    return [inner for keys, rows in index.items() for inner in rows.get(item_key(item, keys), ())]
