"""Recognize an object that is still as the operator's last write left it. Pure.

A webhook may remove a field or reorder a list on every write. The object then looks edited (see
`admission`), but writing it again would change nothing. So the operator remembers what the API
server returned, and writes again only when the desired or the live object has changed.
"""

from collections.abc import Mapping
from typing import Any

from parti_operator.children.common import digest
from parti_operator.observed import Admitted

_NOT_BODY = frozenset({"apiVersion", "kind", "metadata", "status"})


def admitted(wanted: Mapping[str, Any], live: Mapping[str, Any]) -> Admitted:
    """Return the record of a child. The spec hash among its annotations stands for `wanted`."""
    return Admitted(metadata_hash(wanted["metadata"], live["metadata"]), body_hash(live))


def metadata_hash(wanted: Mapping[str, Any], live: Mapping[str, Any]) -> str:
    """Return a hash of the desired labels and annotations, their live values, and the owners."""
    values = [
        {key: [text, (live.get(field) or {}).get(key)] for key, text in wanted[field].items()}
        for field in ("labels", "annotations")
    ]
    owners = live.get("ownerReferences") if "ownerReferences" in wanted else None
    return digest([live["uid"], owners, values])


def body_hash(live: Mapping[str, Any]) -> str:
    """Return a hash of an object's spec or data."""
    return digest({key: value for key, value in live.items() if key not in _NOT_BODY})
