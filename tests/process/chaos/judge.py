"""Check millions of messages against the rules of `tests.process.history`, a window at a time.

A window lies between two quiet points, so every message sent in it has an outcome. The workers'
notes are read at its end. Little is carried into later windows: a byte per message, the last
handler calls of each partition, and the last number of each lane.

- overlap: two handler calls in one partition at the same time.
- regression: a partition's epoch decreased, or did not increase with a new worker process.
- lost: acknowledged, but not executed under the epoch in the reply.
- lie: refused as not executed, but executed.
- repeat: executed twice and not idempotent.
- disorder: a later message of one sender and partition entered first. This applies only to senders
  without retries, because the SDK's retries reorder messages.

A killed worker's call lasts until the worker was seen dead. A worker frozen inside a handler
unavoidably finishes late; epochs exist to fence it. Such *thawed* calls are counted and checked
against the reported outcomes, but are exempt from the other rules.
"""

from collections import Counter, defaultdict, deque
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Final, NamedTuple

from tests.process.chaos.notes import HandlerCall
from tests.process.history import Freeze, Outcome

DESCRIPTIONS_MAX: Final = 20
RECENT_CALLS: Final = 4

_REFUSED: Final = 1
_IDEMPOTENT: Final = 2
_EXECUTED: Final = 4

_SENDER_SHIFT: Final = 32
_NUMBER_MASK: Final = (1 << _SENDER_SHIFT) - 1


class Fault(StrEnum):
    """The kinds of violation."""

    OVERLAP = "overlap"
    REGRESSION = "epoch regression"
    LOST = "lost acknowledged"
    LIE = "refused but executed"
    REPEAT = "executed twice"
    DISORDER = "order break"


class Sent(NamedTuple):
    """A message and the outcome reported to its sender."""

    message: int
    outcome: Outcome
    epoch: int
    reason: str
    idempotent: bool


@dataclass(frozen=True, slots=True)
class Window:
    """The handler calls and message outcomes between two quiet points."""

    calls: Sequence[HandlerCall]  # in the order of entry
    sent: Sequence[Sent]
    now_ns: int
    ended_ns: Mapping[str, int] = field(default_factory=dict)  # time of death of killed workers
    freezes: Sequence[Freeze] = ()


@dataclass(slots=True)
class Tally:
    """The violations found so far, and counts of what was checked."""

    faults: Counter[Fault] = field(default_factory=Counter)
    told: list[str] = field(default_factory=list)  # descriptions of the first violations
    outcomes: Counter[Outcome] = field(default_factory=Counter)
    reasons: Counter[str] = field(default_factory=Counter)
    calls: int = 0
    thawed: int = 0
    unknown_executed: int = 0
    epochs: int = 0


def message_of(sender: int, number: int) -> int:
    """Return a message id that is unique in a run and increases with `number`."""
    return sender << _SENDER_SHIFT | number


@dataclass(slots=True)
class _Partition:
    """The state of a partition that is carried between windows."""

    epoch: int = 0
    worker: str = ""
    inside_until_ns: int = 0
    inside: HandlerCall | None = None
    story: deque[HandlerCall] = field(default_factory=lambda: deque(maxlen=RECENT_CALLS))


class Judge:
    """The checker of one run. `ordered` holds the senders whose messages must stay in order."""

    def __init__(self) -> None:
        self.tally = Tally()
        self.ordered: set[int] = set()
        self._messages: defaultdict[int, bytearray] = defaultdict(bytearray)  # by sender
        self._partitions: defaultdict[int, _Partition] = defaultdict(_Partition)
        self._lanes: dict[tuple[int, int], int] = {}

    def judge(self, window: Window) -> None:
        """Check one window and add the results to `tally`."""
        for sent in window.sent:
            self._note_outcome(sent)
        freezes: defaultdict[str, list[Freeze]] = defaultdict(list)
        for freeze in window.freezes:
            freezes[freeze.worker].append(freeze)
        epochs: defaultdict[int, list[int]] = defaultdict(list)
        for call in window.calls:
            self._note_execution(call)
            epochs[call.message].append(call.epoch)
            exit_ns = call.exit_ns or window.ended_ns.get(call.worker, window.now_ns)
            if _is_inside(freezes[call.worker], call.enter_ns, exit_ns):
                self.tally.thawed += 1
                continue
            self._check_owner(call, exit_ns)
            self._check_order(call)
        for sent in window.sent:
            self._check_answer(sent, epochs.get(sent.message, ()))

    def _note_outcome(self, sent: Sent) -> None:
        self.tally.outcomes[sent.outcome] += 1
        if sent.reason:
            self.tally.reasons[sent.reason] += 1
        flags, number = self._flags(sent.message)
        if sent.idempotent:
            flags[number] |= _IDEMPOTENT
        if sent.outcome is Outcome.REFUSED:
            flags[number] |= _REFUSED
            if flags[number] & _EXECUTED:
                self._fault(Fault.LIE, f"{_name(sent.message)}: {sent.reason}")

    def _note_execution(self, call: HandlerCall) -> None:
        self.tally.calls += 1
        flags, number = self._flags(call.message)
        known = flags[number]
        if known & _EXECUTED and not known & _IDEMPOTENT:
            self._fault(Fault.REPEAT, _describe([call]))
        if known & _REFUSED:
            self._fault(Fault.LIE, _describe([call]))
        flags[number] = known | _EXECUTED

    def _check_answer(self, sent: Sent, epochs: Sequence[int]) -> None:
        if sent.outcome is Outcome.ACKNOWLEDGED and sent.epoch not in epochs:
            text = f"{_name(sent.message)}: under epoch {sent.epoch}, executed under {epochs}"
            self._fault(Fault.LOST, text)
        elif sent.outcome is Outcome.UNKNOWN and epochs:
            self.tally.unknown_executed += 1

    def _check_owner(self, call: HandlerCall, exit_ns: int) -> None:
        known = self._partitions[call.partition]
        if known.inside is not None and call.enter_ns < known.inside_until_ns:
            late_ms = (known.inside_until_ns - call.enter_ns) / 1e6
            text = f"by {late_ms:.3f} ms: {_describe([known.inside, *known.story, call])}"
            self._fault(Fault.OVERLAP, text)
        renewed = call.worker != known.worker
        if call.epoch < known.epoch or (renewed and call.epoch == known.epoch):
            self._fault(Fault.REGRESSION, _describe([*known.story, call]))
        self.tally.epochs += call.epoch != known.epoch
        known.epoch, known.worker = call.epoch, call.worker
        if exit_ns >= known.inside_until_ns:
            known.inside_until_ns, known.inside = exit_ns, call
        known.story.append(call)

    def _check_order(self, call: HandlerCall) -> None:
        sender, number = call.message >> _SENDER_SHIFT, call.message & _NUMBER_MASK
        if sender not in self.ordered:
            return
        lane = (sender, call.partition)
        last = self._lanes.get(lane, -1)
        if last > number:
            text = f"{_name(call.message)} after {sender}:{last} in partition {call.partition}"
            self._fault(Fault.DISORDER, text)
        self._lanes[lane] = number

    def _flags(self, message: int) -> tuple[bytearray, int]:
        flags, number = self._messages[message >> _SENDER_SHIFT], message & _NUMBER_MASK
        if len(flags) <= number:
            flags.extend(bytes(max(number + 1 - len(flags), len(flags) // 2)))
        return flags, number

    def _fault(self, fault: Fault, text: str) -> None:
        self.tally.faults[fault] += 1
        if len(self.tally.told) < DESCRIPTIONS_MAX:
            self.tally.told.append(f"{fault}: {text}")


def _is_inside(freezes: Iterable[Freeze], enter_ns: int, exit_ns: int) -> bool:
    return any(enter_ns < freeze.until_ns and exit_ns > freeze.from_ns for freeze in freezes)


def _name(message: int) -> str:
    return f"{message >> _SENDER_SHIFT}:{message & _NUMBER_MASK}"


def _describe(calls: Iterable[HandlerCall]) -> str:
    return "; ".join(
        f"{_name(call.message)} in partition {call.partition} of {call.worker} under epoch "
        f"{call.epoch} at {call.enter_ns / 1e6:.3f}..{call.exit_ns / 1e6:.3f}"
        for call in calls
    )
