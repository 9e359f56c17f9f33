"""Find the fields that other managers added to a child, and build a patch to remove them. Pure.

The operator controls a child's whole spec, so an added field is an edit like a changed value.
Values alone cannot distinguish an addition from a default, but `metadata.managedFields` can:
defaults have no manager, and admission changes to the operator's writes belong to the operator. An
addition is thus an undesired field that another manager owns. Other managers may write:

- the child's own labels and annotations, which have no effect;
- annotations of the pod template: `kubectl rollout restart` sets one to trigger a roll;
- the status and scale subresources; the replica count is still compared by value.

A repair keeps only the managedFields entries of the operator and of subresources. So it is not
repeated, even if the API server replaces the removed field with a default.
"""

import json
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from parti_operator.names import FIELD_MANAGER

_MANAGED = "managedFields"
_FIELDS = "fieldsV1"
_OWNERS = "ownerReferences"
_FIELD, _ITEM = "f:", "k:"  # managedFields key prefixes: object field, list item
_ELSEWHERE = frozenset({"f:metadata", "f:status", "f:apiVersion", "f:kind"})
_FREE = frozenset({("spec", "template", "metadata", "annotations")})

Path = tuple[str, ...]


def entries_of_others(metadata: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Return the managedFields entries of other managers, without metadata and status fields."""
    found = []
    for entry in metadata.get(_MANAGED) or ():
        if entry.get("manager") == FIELD_MANAGER or entry.get("subresource"):
            continue
        owned = entry.get(_FIELDS) or {}
        fields = {key: inner for key, inner in owned.items() if key not in _ELSEWHERE}
        if fields:
            found.append({"manager": entry.get("manager"), _FIELDS: fields})
    return found


def additions(wanted: Mapping[str, Any], live: Mapping[str, Any]) -> dict[str, Any]:
    """Return a merge patch that removes the fields added by other managers; {} if none."""
    patch: dict[str, Any] = {}
    for entry in entries_of_others(live.get("metadata") or {}):
        _merge(patch, _removal_patch(entry[_FIELDS], wanted, ()))
    return patch


def has_additions(wanted: Mapping[str, Any], live: Mapping[str, Any]) -> bool:
    """Return whether others have added fields or owners, which an apply does not remove."""
    owners = live["metadata"].get(_OWNERS) or ()
    return bool(additions(wanted, live)) or len(owners) > len(wanted["metadata"].get(_OWNERS, ()))


def repaired(wanted: Mapping[str, Any], live: Mapping[str, Any]) -> dict[str, Any]:
    """Return a merge patch that turns `live` into `wanted`, replacing lists as a whole."""
    patch: dict[str, Any] = dict(wanted)
    stray = additions(wanted, live)
    if stray:
        _merge(patch, stray)
        own = [entry for entry in live["metadata"][_MANAGED] if _stays(entry)]
        patch["metadata"] = {**wanted["metadata"], _MANAGED: own}
    return patch


def takeover(live: Mapping[str, Any]) -> dict[str, Any]:
    """Return a merge patch that makes the operator the manager of others' edits; {} if none.

    The next apply then removes them in the same write that restores the desired fields.
    """
    metadata = live["metadata"]
    entries = [entry for entry in metadata.get(_MANAGED) or () if _stays(entry)]
    own = next((entry for entry in entries if not entry.get("subresource")), None)
    if own is None or not (others := entries_of_others(metadata)):
        return {}
    fields = dict(own[_FIELDS])
    for entry in others:
        _merge(fields, _without_free(entry[_FIELDS], ()))
    entries = [{**own, _FIELDS: fields} if entry is own else entry for entry in entries]
    return {"metadata": {"resourceVersion": metadata["resourceVersion"], _MANAGED: entries}}


def _without_free(fields: Mapping[str, Any], at: Path) -> dict[str, Any]:
    kept = {}
    for key, inner in fields.items():
        if (path := (*at, key.removeprefix(_FIELD))) not in _FREE:
            below = _without_free(inner, path)
            if below or not inner:
                kept[key] = below
    return kept


def _stays(entry: Mapping[str, Any]) -> bool:
    is_ours = (entry.get("manager"), entry.get("operation")) == (FIELD_MANAGER, "Apply")
    return is_ours or bool(entry.get("subresource"))


def _removal_patch(
    fields: Mapping[str, Any], wanted: Mapping[str, Any], at: Path
) -> dict[str, Any]:
    """Return a merge patch that removes the undesired `fields` below the path `at`."""
    patch: dict[str, Any] = {}
    for key, inner in fields.items():
        name = key.removeprefix(_FIELD)
        path = (*at, name)
        if not key.startswith(_FIELD) or path in _FREE:
            continue
        known = wanted.get(name)
        if known is None:
            patch[name] = None
        elif isinstance(known, Mapping):
            below = _removal_patch(inner, known, path)
            if below:
                patch[name] = below
        elif isinstance(known, list) and _is_touched(inner, known, path):
            patch[name] = known
    return patch


def _is_touched(fields: Mapping[str, Any], wanted: Sequence[Any], at: Path) -> bool:
    """Return whether another manager owns the whole list or an undesired part of it."""
    if not fields:
        return True
    indexes: dict[tuple[str, ...], dict[str, list[Any]]] = {}  # a list may have thousands of items
    for key, inner in fields.items():
        if not key.startswith(_ITEM):
            continue
        keys = json.loads(key.removeprefix(_ITEM))
        if (named := tuple(keys)) not in indexes:
            indexes[named] = {item_key(item, named): [item] for item in reversed(wanted)}
        if _is_stray_item(keys, inner, indexes[named].get(item_key(keys, named), wanted), at):
            return True
    return False


def item_key(item: Mapping[str, Any], keys: Iterable[str]) -> str:
    """Return the values that a list item has for these keys, as text for an index."""
    return repr([item.get(key) for key in keys])


def _is_stray_item(
    keys: Mapping[str, Any], fields: Mapping[str, Any], wanted: Sequence[Any], at: Path
) -> bool:
    """Return whether the list item with these keys is undesired or has added fields.

    A key that the desired item omits has its default, so it matches any value.
    """
    for item in wanted:
        if all(item.get(key, value) == value for key, value in keys.items()):
            return bool(_removal_patch(fields, item, at))
    return True


def _merge(patch: dict[str, Any], other: Mapping[str, Any]) -> None:
    """Deep-merge `other` into `patch`, copying nested dicts instead of modifying them."""
    for key, value in other.items():
        known = patch.get(key)
        if isinstance(known, Mapping) and isinstance(value, Mapping):
            below = dict(known)
            _merge(below, value)
            patch[key] = below
        else:
            patch[key] = value
