"""Build the whole status of a PartiCluster from one observation. Pure.

Without a leader, fields keep their last known values, except that no member's row shows it as
leader. The status of an idle cluster never changes, because it has no counters or running clocks.
"""

from typing import Any

from parti_common.kube.quantities import amount
from parti_operator import names
from parti_operator.names import ConditionType
from parti_operator.observed import MemberSeen
from parti_operator.plan.membership.quorum import last_known_leader
from parti_operator.plan.membership.replacing import lost_since
from parti_operator.plan.model.cluster_state import ClusterState
from parti_operator.plan.model.timestamps import as_text
from parti_operator.plan.model.worker_problems import worker_warnings
from parti_operator.plan.rollout.release import template_record
from parti_operator.plan.settings.backups import backup_status
from parti_operator.plan.settings.voter_nodes import NODE_PREFIX, zone_of
from parti_operator.plan.status.conditions import (
    Condition,
    as_conditions,
    evaluate_conditions,
    is_silence_short,
)
from parti_operator.plan.status.findings import Findings
from parti_operator.plan.status.missing_workers import missing_worker_warnings
from parti_operator.plan.status.outcome import outcome
from parti_operator.plan.status.spec_warnings import spec_warnings

IDLE, REBALANCING, MANUAL = "Idle", "Rebalancing", "Manual"


def status_of(state: ClusterState, found: Findings) -> dict[str, Any]:
    """Return the status to write, omitting empty fields."""
    conditions = evaluate_conditions(state, found)
    conditions += outcome(state, found, conditions)
    ready = sum(1 for pod in state.desired_pods if pod.ready and not pod.deleting)
    status: dict[str, Any] = {
        "observedGeneration": state.spec.generation,
        "phase": _phase(state, found, conditions),
        "conditions": as_conditions(conditions, state.status, state.spec.generation, state.now_ms),
        "replicas": len(state.observed.pods),
        "readyReplicas": sum(1 for pod in state.observed.pods if pod.ready and not pod.deleting),
        "ready": f"{ready}/{state.requested}",
        "selector": names.selector(state.ref.name),
        "clusterID": found.bootstrapping.cluster_id,
        "bootstrap": found.bootstrapping.record,
        "scaling": found.scaling.status,
        "roll": found.rolling.status,
        "rolloutsDisabled": (found.release.waits and state.observed.slot.disabled) or None,
        "spread": found.spreading.record.as_status() or None,
        "template": template_record(state, found.release),
        "storageSize": _storage_size(state),
        "split": found.splitting.status,
        "partitionsConfirmed": found.splitting.confirmed or None,
        "items": found.declaring.record,
        "backup": backup_status(state),
        "intents": [record.as_status() for record in found.asked],
        "forcedQuorum": found.quorum.record,
        "leaderlessSince": found.quorum.leaderless_since,
        "warnings": [
            *spec_warnings(state),
            *missing_worker_warnings(state),
            *worker_warnings(state),
        ],
        **_of_view(state),
    }
    return {name: value for name, value in status.items() if value not in (None, "", [])}


def _phase(state: ClusterState, found: Findings, conditions: list[Condition]) -> str:
    states = {condition.type: condition.status for condition in conditions}
    phases = (
        ("Deleting", state.observed.deleting),
        ("Paused", state.spec.paused),
        ("Degraded", found.refused is not None),
        ("Pending", not state.exists and not state.desired_pods),
        ("Bootstrapping", not state.exists),
        (_phase_without_leader(state, states[ConditionType.READY]), is_silence_short(state)),
        ("Degraded", states[ConditionType.QUORUM_HEALTHY] != "True"),
        ("Scaling", found.scaling.active),
        ("RollingUpdate", found.rolling.active),
        ("Degraded", states[ConditionType.DEGRADED] == "True"),
        ("Ready", states[ConditionType.READY] == "True"),
        ("Bootstrapping", _is_forming(state)),
    )
    return next((phase for phase, holds in phases if holds), "Recovering")


def _phase_without_leader(state: ClusterState, ready: str) -> str:
    """Return the previous phase, except that Ready needs its condition."""
    previous = str(state.status.get("phase"))
    return "Recovering" if previous == "Ready" and ready != "True" else previous


def _storage_size(state: ClusterState) -> str | None:
    """Return the size of the smallest claim, down to which the CRD lets `storage.size` return."""
    sizes = (claim.size for claim in state.observed.claims if claim.ordinal < state.want)
    return min(filter(None, sizes), key=lambda size: amount(size) or 0, default=None)


def _is_forming(state: ClusterState) -> bool:
    """Return whether the cluster is newly bootstrapped and has never been fully ready."""
    return "clusterID" not in state.status or state.status.get("phase") == "Bootstrapping"


def _of_view(state: ClusterState) -> dict[str, Any]:
    if state.view is None:
        kept = {name: state.status.get(name) for name in ("partitions", "term", "version", "level")}
        return {
            **kept,
            "leader": last_known_leader(state),
            "members": _without_leader(state),
            "rebalance": state.status.get("rebalance"),
        }
    counts = state.view.partitions
    return {
        "members": _members(state),
        "partitions": {
            "total": counts.total,
            "owned": counts.owned,
            "moving": counts.moving,
            "unowned": counts.free,
        },
        "leader": state.leader.name if state.leader is not None else None,
        "term": state.view.term,
        "level": state.view.level,
        "version": min((m.version for m in state.staying if m.version), key=_age, default=None),
        "rebalance": _rebalance(state, counts.moving),
    }


def _without_leader(state: ClusterState) -> list[dict[str, Any]]:
    return [{**row, "leader": False} for row in state.status.get("members", ())]


def _members(state: ClusterState) -> list[dict[str, Any]]:
    """Return one status row per pod. If two members share a pod's name, use the one on its current
    disk.
    """
    ordinals = sorted({state.ordinal(member) for member in state.members.values()} - {-1})
    found = (state.member_at(o) or state.newest_named(o) for o in ordinals)
    return [_member(state, member) for member in found if member is not None]


def _member(state: ClusterState, member: MemberSeen) -> dict[str, Any]:
    row: dict[str, Any] = {
        "name": member.name,
        "memberID": f"{member.member_id:016x}",
        "role": member.role.value,
        "leader": member.leader,
        "ready": member.ready and state.is_alive(member),
        "partitions": member.partitions_owned,
        "lag": 0 if member.caught_up else member.lag,
        "version": member.version,
        "zone": zone_of(state, member) if member.zone.startswith(NODE_PREFIX) else member.zone,
    }
    if state.is_lost(member):
        row["lostSince"] = lost_since(state, member) or as_text(state.now_ms)
    if disk := _disk_of(state, member):
        row["diskUID"] = disk
    return row


def _disk_of(state: ClusterState, member: MemberSeen) -> str:
    """Return the UID of the disk on which the member last answered, or "" if it is unknown."""
    sidecar = state.observed.sidecars.get(member.name)
    if sidecar is not None and sidecar.member_id == member.member_id:
        return state.disk_uid(state.ordinal(member))
    rows = state.status.get("members", ())
    same = (row for row in rows if row.get("memberID") == f"{member.member_id:016x}")
    return next((str(row.get("diskUID", "")) for row in same), "")


def _rebalance(state: ClusterState, moving: int) -> dict[str, Any]:
    """Return `status.rebalance`: the progress of the moves since the cluster was last idle."""
    if not moving:
        if state.view is None or state.view.policy.rebalance:
            return {"state": IDLE}
        waiting = len(state.view.waiting)
        return {"state": MANUAL, **({"waiting": waiting} if waiting else {})}
    before = state.status.get("rebalance") or {}
    total = moving
    if before.get("state") == REBALANCING:
        total = max(moving, int(before.get("total", 0)))
    return {"state": REBALANCING, "moved": total - moving, "total": total}


def _age(version: str) -> tuple[int, ...]:
    """Sort key for versions, in which a non-numeric part sorts first."""
    return tuple(int(part) if part.isdigit() else -1 for part in version.split("."))
