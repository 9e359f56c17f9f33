"""The conditions of a PartiCluster. Pure.

Each has the generation it was judged by, and keeps the moment of its last flip: a new reason or
message alone is none.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from parti_operator.names import ConditionType
from parti_operator.observed import MoveSeen
from parti_operator.plan.cluster_state import Look
from parti_operator.plan.findings import Findings
from parti_operator.plan.pod_problems import LISTED_MAX, failing_pods, listed
from parti_operator.plan.quorum import LOST_AFTER_MS
from parti_operator.plan.timestamps import as_text

MESSAGE_LENGTH_MAX = 4_096  # the CRD takes eight times as much; nobody reads so far
_TRUE, _FALSE, _UNKNOWN = "True", "False", "Unknown"


@dataclass(frozen=True, slots=True)
class Judgement:
    """A condition without its moments."""

    type: ConditionType
    status: str
    reason: str
    message: str = ""


def judge(look: Look, found: Findings) -> list[Judgement]:
    """All of them, in the order of their names' importance."""
    return [
        _ready(look, found),
        _progressing(look, found),
        _degraded(look, found),
        Judgement(
            ConditionType.QUORUM_HEALTHY,
            found.quorum.status,
            found.quorum.reason,
            found.quorum.message,
        ),
        _rebalancing(look),
        _paused(look, found),
        _up_to_date(look, found),
        _encrypted(found),
    ]


def as_conditions(
    judgements: list[Judgement], before: Mapping[str, Any], generation: int, now_ms: int
) -> list[dict[str, Any]]:
    """As they stand in the status; `before` is the status they follow."""
    known = {row.get("type"): row for row in before.get("conditions", ())}
    return [_as_condition(each, known.get(each.type), generation, now_ms) for each in judgements]


def _as_condition(
    judgement: Judgement, before: Mapping[str, Any] | None, generation: int, now_ms: int
) -> dict[str, Any]:
    flipped = before is None or before.get("status") != judgement.status
    since = None if flipped or before is None else before.get("lastTransitionTime")
    return {
        "type": judgement.type.value,
        "status": judgement.status,
        "reason": judgement.reason,
        "message": shorten(judgement.message),
        "observedGeneration": generation,
        "lastTransitionTime": since or as_text(now_ms),
    }


def shorten(message: str) -> str:
    """As much as a person reads: there may be a sentence for each of many members."""
    if len(message) <= MESSAGE_LENGTH_MAX:
        return message
    return f"{message[: MESSAGE_LENGTH_MAX - 4]} ..."


def message_of(status: Mapping[str, Any], kind: ConditionType) -> str:
    """What a status says under a condition; "" without it."""
    return str((_row(status, kind) or {}).get("message", ""))


def was_paused(status: Mapping[str, Any]) -> bool:
    """Whether the status was written by a pass that kept its hands off."""
    return (_row(status, ConditionType.PAUSED) or {}).get("status") == _TRUE


def _row(status: Mapping[str, Any], kind: ConditionType) -> Mapping[str, Any] | None:
    rows: Iterable[Mapping[str, Any]] = status.get("conditions", ())
    return next((row for row in rows if row.get("type") == kind), None)


# --- each of them


def is_silence_short(look: Look) -> bool:
    """Nobody has said for a moment what the cluster does: an election, or one answer too late.

    Traffic goes on meanwhile, and so does what was told last.
    """
    if look.view is not None or not look.exists:
        return False
    row = _row(look.status, ConditionType.QUORUM_HEALTHY)
    if row is None:
        return False
    return row.get("status") == _TRUE or look.since_ms(row["lastTransitionTime"]) < LOST_AFTER_MS


def _as_told(look: Look, kind: ConditionType) -> Judgement | None:
    row = _row(look.status, kind) if is_silence_short(look) else None
    if row is None or row.get("observedGeneration") != look.spec.generation:
        return None
    return Judgement(kind, str(row["status"]), str(row["reason"]), str(row.get("message", "")))


def _ready(look: Look, found: Findings) -> Judgement:
    """The cluster serves: it is led, its pods are ready, every partition has an owner."""
    kind = ConditionType.READY
    if found.refused is not None:
        return Judgement(kind, _FALSE, *found.refused)
    if look.observed.deleting:
        return Judgement(kind, _FALSE, "Deleting", "the cluster is being deleted")
    if look.exists and look.view is None:
        told, quorum = _as_told(look, kind), found.quorum
        return told or Judgement(kind, quorum.status, quorum.reason, quorum.message)
    reason, message = _why_not_ready(look, found)
    if reason:
        return Judgement(kind, _FALSE, reason, message)
    return Judgement(kind, _TRUE, "Serving", "every partition has an owner")


def _why_not_ready(look: Look, found: Findings) -> tuple[str, str]:
    failing = failing_pods(look)
    if look.view is None:
        reason = failing[0].trouble.reason if failing else "NotBootstrapped"
        return reason, found.bootstrapping.waits_for
    unready = [o for o in range(look.want) if not look.is_ready(o)]
    missed = [look.pod_name(o) for o in unready if o not in found.scaling.coming]
    spared = len((found.rolling.status or {}).get("pods", ())) or int(found.rolling.active)
    if len(missed) > spared:
        reason = failing[0].trouble.reason if failing else "PodsNotReady"
        said = f"not ready: {', '.join(missed)}"
        return reason, f"{said}; {listed(failing)}" if failing else said
    if look.view.partitions.free:
        return "PartitionsUnowned", _why_unowned(look, look.view.partitions.free)
    return "", ""


def _why_unowned(look: Look, free: int) -> str:
    text = f"{free} partitions have no owner"
    if any(member.ready for member in look.members.values()):
        return text
    return f"{text}: no worker of the application is attached to any sidecar"


def _progressing(look: Look, found: Findings) -> Judgement:
    """Something is not as it is wanted yet."""
    kind = ConditionType.PROGRESSING
    if look.spec.paused or found.refused is not None:
        return Judgement(kind, _FALSE, "Held", "nothing is changed")
    if look.observed.deleting:
        return Judgement(kind, _TRUE, "Deleting", "what belongs to the cluster is being deleted")
    if not look.exists:
        return Judgement(kind, _TRUE, "Bootstrapping", found.bootstrapping.waits_for)
    if look.view is None:
        text = "only a leader knows what is to be done"
        return _as_told(look, kind) or Judgement(kind, _UNKNOWN, found.quorum.reason, text)
    if found.scaling.status is not None:
        return Judgement(kind, _TRUE, "Scaling", str(found.scaling.status["reason"]))
    if found.rolling.status is not None:
        return Judgement(kind, _TRUE, "RollingUpdate", str(found.rolling.status["reason"]))
    if found.writing or _is_unread(look):
        text = "the children follow the spec; what the pods have to do is not known yet"
        return Judgement(kind, _TRUE, "Applying", text)
    return _waiting(look) or _with_all_pods(found)


def _with_all_pods(found: Findings) -> Judgement:
    kind = ConditionType.PROGRESSING
    if found.splitting.status is not None:
        return Judgement(kind, _TRUE, "Splitting", str(found.splitting.status["reason"]))
    if found.declaring.pending:
        return Judgement(kind, _TRUE, "DeclaringItems", found.declaring.pending)
    if found.encryption.behind_spec:
        return Judgement(kind, _TRUE, "ChangingEncryption", found.encryption.message)
    return Judgement(kind, _FALSE, "Stable", "nothing is to be done")


def _waiting(look: Look) -> Judgement | None:
    """For pods that are wanted; None if all are as they should be."""
    for reason, is_there in (("MembersMissing", look.has_joined), ("PodsNotReady", look.is_ready)):
        missing = [look.pod_name(o) for o in range(look.want) if not is_there(o)]
        if missing:
            text = f"waits for {', '.join(missing)}"
            return Judgement(ConditionType.PROGRESSING, _TRUE, reason, text)
    return None


def _is_unread(look: Look) -> bool:
    """Its controller has not looked at the newest template: a roll may be due."""
    stateful_set = look.observed.stateful_set
    return stateful_set is not None and not stateful_set.update_revision


def _degraded(look: Look, found: Findings) -> Judgement:
    kind = ConditionType.DEGRADED
    reasons = _degradations(look, found)
    if not reasons:
        return Judgement(kind, _FALSE, "AsExpected")
    message = "; ".join(message for _, message in reasons)
    return Judgement(kind, _TRUE, reasons[0][0], message)


def _degradations(look: Look, found: Findings) -> list[tuple[str, str]]:
    """Everything that a person may have to look at, the gravest first."""
    reasons: list[tuple[str, str]] = []
    if found.refused is not None:
        reasons.append(found.refused)
    if found.quorum.status == _FALSE:
        reasons.append((found.quorum.reason, found.quorum.message))
    if found.splitting.differs:
        reasons.append(("PartitionsDiffer", found.splitting.differs))
    reasons.extend(("MemberLost", text) for text in found.replacing.lost)
    failing = failing_pods(look)
    if failing:
        reasons.append((failing[0].trouble.reason, listed(failing)))
    if found.scaling.stalled:
        reasons.append(("DrainStalled", found.scaling.stalled))
    if found.rolling.stalled:
        reasons.append(("RollStalled", found.rolling.stalled))
    return reasons


def _rebalancing(look: Look) -> Judgement:
    kind = ConditionType.REBALANCING
    if look.view is None:
        return Judgement(kind, _UNKNOWN, "NoLeader", "only a leader knows")
    moving = look.view.partitions.moving
    if moving:
        return Judgement(kind, _TRUE, "PartitionsMove", f"{moving} partitions are moving")
    if look.view.waiting:
        return Judgement(kind, _FALSE, "MovesWait", _waiting_moves(look, look.view.waiting))
    return Judgement(kind, _FALSE, "Balanced", "no partition is moving")


def _waiting_moves(look: Look, moves: tuple[MoveSeen, ...]) -> str:
    listed = [f"{m.partition} from {m.source} to {m.target}" for m in moves[:LISTED_MAX]]
    more = ["..."] if len(moves) > LISTED_MAX else []
    return (
        f"rebalance.mode is Manual, and {len(moves)} partitions wait for a person to move them:"
        f" {', '.join([*listed, *more])}. `kubectl parti plan {look.ref.name}` shows all,"
        f" `kubectl parti move {look.ref.name} PARTITION POD` moves one, mode Auto all of them"
    )


def _paused(look: Look, found: Findings) -> Judgement:
    if look.spec.paused:
        text = f"spec.paused: {pause_text(found)}"
        return Judgement(ConditionType.PAUSED, _TRUE, "Paused", text)
    return Judgement(ConditionType.PAUSED, _FALSE, "NotPaused")


def pause_text(found: Findings) -> str:
    """What a pause does."""
    text = "only the status is written"
    return f"{text}; held back: {found.held}" if found.held else f"{text}; nothing is held back"


def _up_to_date(look: Look, found: Findings) -> Judgement:
    """Whether the pods are as this release of the operator makes them."""
    kind = ConditionType.UP_TO_DATE
    if found.release.waits:
        text = "the pods wait for their turn to get what came with the operator"
        held_up = _turn_waits_for(look, found)
        return Judgement(kind, _FALSE, "WaitsForTurn", f"{text}: {held_up}" if held_up else text)
    if found.release.begun:
        return Judgement(kind, _FALSE, "TurnBegun", "the pods get what came with the operator")
    return Judgement(kind, _TRUE, "AsReleased")


def _turn_waits_for(look: Look, found: Findings) -> str:
    """A cluster that may not be changed asks for no turn, so the others are not the cause."""
    if look.spec.paused:
        return "held up by spec.paused"
    return f"held up by {found.refused[0]}" if found.refused else look.observed.turn.waits_for


def _encrypted(found: Findings) -> Judgement:
    """Whether nobody can listen, or speak as a member."""
    seen = found.encryption
    status = _TRUE if seen.complete else _FALSE
    return Judgement(ConditionType.ENCRYPTED, status, seen.reason, seen.message)
