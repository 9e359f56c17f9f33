"""Check the outcomes reported to senders against the executions that workers recorded.

These rules must hold, whatever was killed, paused, moved or restarted:

- G1: no two executions of a partition overlap.
- G2: a partition's epochs never decrease in entry order, and a new worker process always has a
  higher epoch.
- G3: an acknowledged message was executed under the epoch in its reply; a refused one was not
  executed; only idempotent messages were executed more than once.
- G4: messages of one sender and partition entered in the order of sending, unless the sender uses
  the SDK's retries, which reorder messages.

Two rules cover processes that could not record an exit in time:

- An execution in a killed or crashed worker lasts until the worker was seen dead.
- A worker frozen (SIGSTOP) inside a handler unavoidably finishes late; epochs exist to fence it.
  Such executions are listed as `thawed` and are exempt from G1, G2 and G4, but not from G3.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum

from examples.demo.recorder import HandlerCall, faults
from tests.process.recorder import Execution

FAULTS_SHOWN_MAX = 10


class Outcome(StrEnum):
    """The outcome reported to the sender."""

    ACKNOWLEDGED = "acknowledged"
    REFUSED = "refused"  # certainly not executed
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class Sent:
    """A message and the outcome reported to its sender."""

    message: str
    sender: str
    number: int  # rises in the order of sending, per sender
    outcome: Outcome
    reason: str = "OK"
    epoch: int = 0
    idempotent: bool = False
    in_order: bool = True
    begun_ns: int = 0
    ended_ns: int = 0


@dataclass(frozen=True, slots=True)
class Freeze:
    """A period in which a worker process was frozen."""

    worker: str
    from_ns: int
    until_ns: int


@dataclass(slots=True)
class Verdict:
    """The violations found, and counts of what was checked."""

    faults: list[str] = field(default_factory=list)
    thawed: list[Execution] = field(default_factory=list)
    executions: int = 0
    outcomes: Counter[Outcome] = field(default_factory=Counter)
    reasons: Counter[str] = field(default_factory=Counter)
    changes_of_epoch: int = 0

    def __str__(self) -> str:
        counts = ", ".join(f"{count} {outcome}" for outcome, count in self.outcomes.items())
        lines = [f"{self.executions} executions, {self.changes_of_epoch} new epochs; {counts}"]
        lines += [f"{reason}: {count}" for reason, count in self.reasons.items()]
        lines += self.faults[:FAULTS_SHOWN_MAX]
        lines += [f"... {len(self.faults)} faults"] if self.faults else []
        return "\n".join(lines)


def judge(
    executions: Sequence[Execution],
    sent: Sequence[Sent],
    *,
    now_ns: int,
    ended_ns: Mapping[str, int] | None = None,
    freezes: Iterable[Freeze] = (),
) -> Verdict:
    """Check all rules and return the verdict.

    `ended_ns` has the times of death of killed workers; the others are alive at `now_ns`.
    """
    frozen = [_is_inside(execution, freezes) for execution in executions]
    free = [each for each, is_frozen in zip(executions, frozen, strict=True) if not is_frozen]
    verdict = Verdict(executions=len(executions))
    verdict.thawed = [each for each, is_frozen in zip(executions, frozen, strict=True) if is_frozen]
    verdict.outcomes.update(each.outcome for each in sent)
    verdict.reasons.update(each.reason for each in sent if each.reason != "OK")
    verdict.changes_of_epoch = len({(each.partition, each.epoch) for each in executions})
    ends = ended_ns or {}
    stays = [_handler_call(each, ends.get(each.worker, now_ns)) for each in free]
    verdict.faults += faults(stays)
    verdict.faults += _wrong_outcomes(executions, sent)
    verdict.faults += _out_of_order(free, sent)
    return verdict


def _is_inside(execution: Execution, freezes: Iterable[Freeze]) -> bool:
    """Return whether the execution's worker was frozen while the message was in the handler."""
    return any(
        freeze.worker == execution.worker
        and execution.enter_ns < freeze.until_ns
        and (execution.exit_ns is None or execution.exit_ns > freeze.from_ns)
        for freeze in freezes
    )


def _handler_call(execution: Execution, end_ns: int) -> HandlerCall:
    exit_ns = end_ns if execution.exit_ns is None else execution.exit_ns
    return HandlerCall(
        execution.worker, execution.partition, execution.epoch, execution.enter_ns, exit_ns
    )


def _wrong_outcomes(executions: Iterable[Execution], sent: Iterable[Sent]) -> Iterator[str]:
    """Yield a description of each reported outcome that contradicts the executions (G3)."""
    epochs: dict[str, list[int]] = {}
    for execution in executions:
        epochs.setdefault(execution.message, []).append(execution.epoch)
    for each in sent:
        ran = epochs.get(each.message, [])
        if each.outcome is Outcome.ACKNOWLEDGED and each.epoch not in ran:
            yield f"{each.message}: acknowledged under epoch {each.epoch}, executed under {ran}"
        if each.outcome is Outcome.REFUSED and ran:
            yield f"{each.message}: refused ({each.reason}), but executed under {ran}"
        if len(ran) > 1 and not each.idempotent:
            yield f"{each.message}: not idempotent, but executed under {ran}"


def _out_of_order(executions: Iterable[Execution], sent: Iterable[Sent]) -> Iterator[str]:
    """Yield a description of each message that entered out of sending order (G4)."""
    ordered = {each.message: each for each in sent if each.in_order and not each.idempotent}
    last: dict[tuple[str, int], Sent] = {}
    for execution in sorted(executions, key=lambda each: each.enter_ns):
        each = ordered.get(execution.message)
        if each is None:
            continue
        lane = (each.sender, execution.partition)
        earlier = last.get(lane)
        if earlier is not None and earlier.number > each.number:
            yield f"{each.message} entered partition {lane[1]} after {earlier.message}"
        last[lane] = each
