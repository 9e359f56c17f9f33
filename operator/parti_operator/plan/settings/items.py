"""The items of the spec are declared to the cluster whenever they differ from the last ones. Pure.

`status.items.hash` says what the cluster has. A call that fails may have done a part, so the hash
is taken out in a pass before the call, and written only by a pass whose actions all succeeded.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from parti_operator.actions import DeclareItems
from parti_operator.children.common import digest
from parti_operator.observed import is_of_first_release
from parti_operator.plan.model.cluster_state import ClusterState


@dataclass(frozen=True, slots=True)
class Declaring:
    """What to tell the cluster, and what the status says when that is done."""

    record: Mapping[str, Any] | None = None
    actions: tuple[DeclareItems, ...] = ()
    pending: str = ""  # why the cluster's items may not be those of the spec


def plan_items(state: ClusterState) -> Declaring:
    """A cluster that never had declared items is never asked."""
    record, view = state.status.get("items"), state.view
    if view is None or (record is None and state.spec.items is None):
        return Declaring(record)
    items = state.spec.items or ()
    # A forced quorum may have lost the last writes.
    wanted = digest([view.cluster_id, view.incarnation, items])
    if record is not None and record.get("hash") == wanted:
        return Declaring(record if state.spec.items is not None else None)
    if any(is_of_first_release(member.version) for member in state.members.values()):
        return Declaring(record, pending="spec.items waits for sidecars of 0.2 or later")
    begun, text = {"declared": len(items)}, "the cluster is being told of spec.items"
    if record is None or "hash" in record:
        return Declaring(begun, pending=text)
    return Declaring({**begun, "hash": wanted}, (DeclareItems(items),), text)


def with_previous_items(status: Mapping[str, Any], before: Mapping[str, Any]) -> dict[str, Any]:
    """The status of a plan that was not carried out to its end."""
    return {**status, "items": before["items"]} if "items" in before else dict(status)
