"""Compute the status conditions of a PartiCluster. Pure.

Each condition records the generation that it was computed for. `lastTransitionTime` changes only
with the status value, not with the reason or the message. The exception is a serious cause of
Degraded that follows a tolerated one, because the time until Stalled is counted from there.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Any

from parti_common.kube.clusters import TOLERATED_REASONS
from parti_operator.names import ConditionType, EventReason
from parti_operator.observed import MoveSeen
from parti_operator.plan.membership.quorum import LOST_AFTER_MS
from parti_operator.plan.model.cluster_state import ClusterState
from parti_operator.plan.model.pod_problems import LISTED_MAX, failing_pods, listed
from parti_operator.plan.model.pod_remedies import init_wait
from parti_operator.plan.model.timestamps import as_text
from parti_operator.plan.model.worker_problems import (
    cpu_shortage,
    database_problem,
    described,
    refusal,
    unhealthy_worker,
)
from parti_operator.plan.rollout.error_hold import recorded_hold
from parti_operator.plan.rollout.fallback import is_restoring
from parti_operator.plan.rollout.release import is_template_pending
from parti_operator.plan.status.findings import Findings
from parti_operator.plan.status.missing_workers import (
    confined_partitions,
    frozen_workers,
    lost_workers,
)
from parti_operator.plan.status.storage_classes import missing_volumes

# Longest condition message. The CRD allows eight times as much, which would be unreadable.
MESSAGE_LENGTH_MAX = 4_096
_TRUE, _FALSE, _UNKNOWN = "True", "False", "Unknown"
_PARTITIONS_REFUSED = "PartitionsRefused"
_VOLUME_MISSING = "VolumeMissing"
_AFTER_RESTORE = "; with spec.restore or spec.backup, a new cluster replaces its first pod once"


@dataclass(frozen=True, slots=True)
class Condition:
    """A status condition without its generation and transition time."""

    type: ConditionType
    status: str
    reason: str
    message: str = ""


def evaluate_conditions(state: ClusterState, found: Findings) -> list[Condition]:
    """Return the conditions, the most important first. `outcome` derives two more from them."""
    return [
        _with_init_wait(state, _ready(state, found), _FALSE),
        _with_init_wait(state, _progressing(state, found), _TRUE),
        _degraded(state, found),
        Condition(
            ConditionType.QUORUM_HEALTHY,
            found.quorum.status,
            found.quorum.reason,
            found.quorum.message,
        ),
        _rebalancing(state),
        _paused(state, found),
        _up_to_date(state, found),
        _encrypted(found),
    ]


def as_conditions(
    conditions: list[Condition], before: Mapping[str, Any], generation: int, now_ms: int
) -> list[dict[str, Any]]:
    """Convert conditions to status entries, keeping transition times from the status `before`."""
    known = {row.get("type"): row for row in before.get("conditions", ())}
    return [_as_condition(each, known.get(each.type), generation, now_ms) for each in conditions]


def _as_condition(
    condition: Condition, before: Mapping[str, Any] | None, generation: int, now_ms: int
) -> dict[str, Any]:
    flipped = before is None or before.get("status") != condition.status
    if before is not None and before.get("reason") in TOLERATED_REASONS:
        flipped = flipped or condition.reason not in TOLERATED_REASONS
    since = None if flipped or before is None else before.get("lastTransitionTime")
    return {
        "type": condition.type.value,
        "status": condition.status,
        "reason": condition.reason,
        "message": shorten(condition.message),
        "observedGeneration": generation,
        "lastTransitionTime": since or as_text(now_ms),
    }


def shorten(message: str) -> str:
    """Truncate a message, which may have a sentence per member, to `MESSAGE_LENGTH_MAX`."""
    if len(message) <= MESSAGE_LENGTH_MAX:
        return message
    return f"{message[: MESSAGE_LENGTH_MAX - 4]} ..."


def message_of(status: Mapping[str, Any], kind: ConditionType) -> str:
    """Return the message of a condition in a status, or "" if the condition is absent."""
    return str((row_of(status, kind) or {}).get("message", ""))


def degraded_since(status: Mapping[str, Any]) -> str | None:
    """Return since when a status is Degraded, or None if it is not or the cause is tolerated."""
    row = row_of(status, ConditionType.DEGRADED) or {}
    is_serious = row.get("status") == _TRUE and row.get("reason") not in TOLERATED_REASONS
    return row.get("lastTransitionTime", "") if is_serious else None


def was_paused(status: Mapping[str, Any]) -> bool:
    """Return whether the status has the condition Paused set to True."""
    return (row_of(status, ConditionType.PAUSED) or {}).get("status") == _TRUE


def row_of(status: Mapping[str, Any], kind: ConditionType) -> Mapping[str, Any] | None:
    """Return a condition's entry in a status, or None if it is absent."""
    rows: Iterable[Mapping[str, Any]] = status.get("conditions", ())
    return next((row for row in rows if row.get("type") == kind), None)


# --- individual conditions


def is_silence_short(state: ClusterState) -> bool:
    """Return whether the leader has been unknown only briefly: an election or one late reply.

    Traffic continues meanwhile, so the previous conditions are kept.
    """
    if state.view is not None or not state.exists or state.is_copy:
        return False
    row = row_of(state.status, ConditionType.QUORUM_HEALTHY)
    if row is None:
        return False
    return row.get("status") == _TRUE or state.since_ms(row["lastTransitionTime"]) < LOST_AFTER_MS


def _previous(state: ClusterState, kind: ConditionType) -> Condition | None:
    row = row_of(state.status, kind) if is_silence_short(state) else None
    if row is None or row.get("observedGeneration") != state.spec.generation:
        return None
    return Condition(kind, str(row["status"]), str(row["reason"]), str(row.get("message", "")))


def _with_init_wait(state: ClusterState, condition: Condition, unsettled: str) -> Condition:
    """Name the init container of the first pod that waits for one, if the status is `unsettled`."""
    pod = next((pod for pod in state.desired_pods if pod.initializing and not pod.deleting), None)
    if pod is None or condition.status != unsettled or init_wait(pod) in condition.message:
        return condition
    return replace(condition, message=f"{condition.message}; {pod.name}: {init_wait(pod)}")


def _ready(state: ClusterState, found: Findings) -> Condition:
    """Compute Ready: there is a leader, the pods are ready, and every partition has an owner."""
    kind = ConditionType.READY
    if found.refused is not None:
        return Condition(kind, _FALSE, *found.refused)
    if state.observed.deleting:
        return Condition(kind, _FALSE, "Deleting", "the cluster is being deleted")
    if state.exists and state.view is None:
        previous, quorum = _previous(state, kind), found.quorum
        down = [state.pod_name(o) for o in range(state.want) if not state.is_ready(o)]
        # An election leaves most pods ready. A roll may have taken one, even the only one.
        if previous and (len(down) - found.rolling.active) * 2 >= state.want:
            return Condition(kind, _FALSE, "PodsNotReady", f"not ready: {', '.join(down)}")
        return previous or Condition(kind, quorum.status, quorum.reason, quorum.message)
    reason, message = _why_not_ready(state, found)
    if reason:
        return Condition(kind, _FALSE, reason, message)
    return Condition(kind, _TRUE, "Serving", "every partition has an owner")


def _why_not_ready(state: ClusterState, found: Findings) -> tuple[str, str]:
    failing = failing_pods(state)
    if state.view is None:
        if text := missing_volumes(state):
            return _VOLUME_MISSING, text
        reason = failing[0].problem.reason if failing else "NotBootstrapped"
        return reason, found.bootstrapping.waits_for
    unready = [o for o in range(state.want) if not state.is_ready(o)]
    missed = [state.pod_name(o) for o in unready if o not in found.scaling.coming]
    spared = len((found.rolling.status or {}).get("pods", ())) or int(found.rolling.active)
    if len(missed) > spared and missed != [found.spreading.away]:
        reason = failing[0].problem.reason if failing else "PodsNotReady"
        text = f"not ready: {', '.join(missed)}"
        return reason, f"{text}; {listed(failing)}" if failing else text
    if state.view.partitions.free:
        return "PartitionsUnowned", _why_unowned(state, state.view.partitions.free)
    if state.refusal_of_workers:
        return _PARTITIONS_REFUSED, state.refusal_of_workers
    return "", ""


def _why_unowned(state: ClusterState, free: int) -> str:
    text = f"{free} partitions have no owner"
    if any(member.ready for member in state.members.values()):
        return text
    return f"{text}: no worker of the application is attached to any sidecar"


def _progressing(state: ClusterState, found: Findings) -> Condition:
    """Compute Progressing: the cluster does not match its spec yet and is being changed."""
    kind = ConditionType.PROGRESSING
    if state.spec.paused or found.refused is not None:
        return Condition(kind, _FALSE, "Held", "changes are on hold")
    if state.observed.deleting:
        return Condition(kind, _TRUE, "Deleting", "the cluster's objects are being deleted")
    if not state.exists:
        return Condition(kind, _TRUE, "Bootstrapping", found.bootstrapping.waits_for)
    if state.view is None:
        text = "progress is unknown without a leader"
        return _previous(state, kind) or Condition(kind, _UNKNOWN, found.quorum.reason, text)
    if found.scaling.status is not None:
        return Condition(kind, _TRUE, "Scaling", str(found.scaling.status["reason"]))
    if found.rolling.status is not None:
        cause = _AFTER_RESTORE if is_restoring(state) else ""
        return Condition(kind, _TRUE, "RollingUpdate", f"{found.rolling.status['reason']}{cause}")
    is_behind = state.want < state.requested or is_template_pending(state)
    if found.writing or is_behind or _is_unread(state):
        text = "applying the spec to the child objects; pods may need an update"
        return Condition(kind, _TRUE, "Applying", text)
    return _waiting(state) or _with_all_pods(found)


def _with_all_pods(found: Findings) -> Condition:
    kind = ConditionType.PROGRESSING
    if found.splitting.status is not None:
        return Condition(kind, _TRUE, "Splitting", str(found.splitting.status["reason"]))
    if found.declaring.pending:
        return Condition(kind, _TRUE, "DeclaringItems", found.declaring.pending)
    if found.encryption.behind_spec:
        return Condition(kind, _TRUE, "ChangingEncryption", found.encryption.message)
    return Condition(kind, _FALSE, "Stable", "the cluster matches its spec")


def _waiting(state: ClusterState) -> Condition | None:
    """Return Progressing for desired pods that are not joined or ready; None if all are."""
    for reason, is_there in (
        ("MembersMissing", state.has_joined),
        ("PodsNotReady", state.is_ready),
    ):
        missing = [state.pod_name(o) for o in range(state.want) if not is_there(o)]
        if missing:
            text = f"waits for {', '.join(missing)}"
            return Condition(ConditionType.PROGRESSING, _TRUE, reason, text)
    return None


def _is_unread(state: ClusterState) -> bool:
    """Return whether the StatefulSet controller has yet to process the newest template."""
    stateful_set = state.observed.stateful_set
    return stateful_set is not None and not stateful_set.update_revision


def _degraded(state: ClusterState, found: Findings) -> Condition:
    """Return the condition. A lack of CPU alone leaves it false, so that no rollout waits."""
    kind = ConditionType.DEGRADED
    reasons, shortage = _degradations(state, found), described(state, cpu_shortage)
    if not reasons:
        return Condition(kind, _FALSE, "SidecarLacksCpu" if shortage else "AsExpected", shortage)
    message = "; ".join(filter(None, [*(message for _, message in reasons), shortage]))
    return Condition(kind, _TRUE, reasons[0][0], message)


def _degradations(state: ClusterState, found: Findings) -> list[tuple[str, str]]:
    """Return the reason and message of each problem that degrades the cluster, worst first."""
    quorum, failing = found.quorum, failing_pods(state)
    candidates = (
        found.refused or ("", ""),
        (EventReason.ACTION_FAILED.value, found.release.refusal),
        (_VOLUME_MISSING, missing_volumes(state)),
        (quorum.reason, quorum.message if quorum.status == _FALSE else ""),
        ("DatabaseUnavailable", described(state, database_problem)),
        ("WorkerUnhealthy", described(state, unhealthy_worker)),
        (_PARTITIONS_REFUSED, state.refusal_of_workers or described(state, refusal)),
        ("PartitionsDiffer", found.splitting.differs),
        *(("MemberLost", text) for text in found.replacing.lost),
        ("PartitionConfined", confined_partitions(state)),
        *((worst.problem.reason, listed(failing)) for worst in failing[:1]),
        ("DrainStalled", found.scaling.stalled),
        ("RollStalled", found.rolling.stalled),
        (None if found.encryption.blocks else found.encryption.refusal) or ("", ""),
        # These two come last, because `outcome.py` ignores Degraded if it has their reason.
        ("WorkerFrozen", frozen_workers(state)),
        ("WorkerLost", lost_workers(state)),
    )
    return [(reason, message) for reason, message in candidates if message]


def _rebalancing(state: ClusterState) -> Condition:
    kind = ConditionType.REBALANCING
    if state.view is None:
        return Condition(kind, _UNKNOWN, "NoLeader", "unknown without a leader")
    moving = state.view.partitions.moving
    if moving:
        return Condition(kind, _TRUE, "PartitionsMove", f"{moving} partitions are moving")
    if state.view.waiting:
        return Condition(kind, _FALSE, "MovesWait", _waiting_moves(state, state.view.waiting))
    return Condition(kind, _FALSE, "Balanced", "no partition is moving")


def _waiting_moves(state: ClusterState, moves: tuple[MoveSeen, ...]) -> str:
    listed = [f"{m.partition} from {m.source} to {m.target}" for m in moves[:LISTED_MAX]]
    more = ["..."] if len(moves) > LISTED_MAX else []
    return (
        f"rebalance.mode is Manual, and {len(moves)} partitions wait to be moved by hand:"
        f" {', '.join([*listed, *more])}. `kubectl parti plan {state.ref.name}` shows all,"
        f" `kubectl parti move {state.ref.name} PARTITION POD` moves one, and mode Auto moves all"
    )


def _paused(state: ClusterState, found: Findings) -> Condition:
    if state.spec.paused:
        text = f"spec.paused: {pause_text(found)}"
        return Condition(ConditionType.PAUSED, _TRUE, "Paused", text)
    return Condition(ConditionType.PAUSED, _FALSE, "NotPaused")


def pause_text(found: Findings) -> str:
    """Return the message that describes the pause and the changes that it holds back."""
    text = "only the status is written"
    return f"{text}; held back: {found.held}" if found.held else f"{text}; nothing is held back"


def _up_to_date(state: ClusterState, found: Findings) -> Condition:
    """Compute UpToDate: the pods match what this operator version generates."""
    kind = ConditionType.UP_TO_DATE
    if found.release.waits:
        text = "the pods wait for a rollout slot of the operator upgrade"
        held_up = _slot_waits_for(state, found)
        return Condition(kind, _FALSE, "WaitsForTurn", f"{text}: {held_up}" if held_up else text)
    if found.release.begun:
        return Condition(kind, _FALSE, "TurnBegun", "the operator upgrade is updating the pods")
    return Condition(kind, _TRUE, "AsReleased")


def _slot_waits_for(state: ClusterState, found: Findings) -> str:
    """Return what delays this cluster's operator upgrade, such as a pause or a conflict."""
    if state.spec.paused:
        return "held up by spec.paused"
    if recorded_hold(state) is not None:
        return "held up by a release that holdOnErrors holds"
    return f"held up by {found.refused[0]}" if found.refused else state.observed.slot.waits_for


def _encrypted(found: Findings) -> Condition:
    """Compute Encrypted: all members require mutual TLS."""
    seen = found.encryption
    status = _TRUE if seen.complete else _FALSE
    return Condition(ConditionType.ENCRYPTED, status, seen.reason, seen.message)
