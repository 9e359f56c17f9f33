"""Record `spec.commonMetadata` on claims and Secrets, so that its keys can be removed later. Pure.

Server-side apply removes a dropped key only if no other write has set it. But the operator creates
Secrets without an apply, and the StatefulSet controller creates claims from an immutable template.
So these objects carry a copy of the field in an annotation, which is absent while it is empty.
"""

import json
from collections.abc import Mapping
from typing import Any

import msgspec

from parti_operator.names import COMMON_METADATA_ANNOTATION
from parti_operator.spec import CommonMetadata


def with_record(common: CommonMetadata, metadata: Mapping[str, Any]) -> dict[str, Any]:
    """Return `metadata` with the common entries and their record. Its own entries win."""
    if common == CommonMetadata():
        return dict(metadata)
    record = json.dumps(msgspec.to_builtins(common), sort_keys=True)
    annotations = {**common.annotations, **(metadata.get("annotations") or {})}
    return {
        **metadata,
        "labels": {**common.labels, **(metadata.get("labels") or {})},
        "annotations": {**annotations, COMMON_METADATA_ANNOTATION: record},
    }


def recorded(metadata: Mapping[str, Any]) -> CommonMetadata:
    """Return the common metadata that an object was given; none if its record is unreadable."""
    record = (metadata.get("annotations") or {}).get(COMMON_METADATA_ANNOTATION, "{}")
    try:
        return msgspec.json.decode(record, type=CommonMetadata)
    except msgspec.DecodeError:
        return CommonMetadata()


def dropped_keys(wanted: Mapping[str, Any], live: Mapping[str, Any]) -> list[tuple[str, str]]:
    """Return the field and key of each recorded entry of `live` metadata that `wanted` lacks."""
    given = with_record(recorded(live), {})
    return [
        (field, key)
        for field, entries in given.items()
        for key in entries
        if key in (live.get(field) or ()) and key not in wanted.get(field, ())
    ]


def metadata_patch(
    common: CommonMetadata, own: Mapping[str, Any], live: Mapping[str, Any]
) -> dict[str, Any]:
    """Return a merge patch that replaces the common entries of `live` metadata, not its `own`.

    It adds and removes in one write, because a policy may reject the state in between.
    """
    wanted = with_record(common, own)
    patch: dict[str, Any] = {
        field: {key: wanted[field][key] for key in entries}
        for field, entries in with_record(common, {}).items()
    }
    for field, key in dropped_keys(wanted, live):
        patch.setdefault(field, {})[key] = None
    return patch
