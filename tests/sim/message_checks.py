"""Check clients' outcomes against what was executed (G3), and the order of delivery (G4)."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from parti_shard.errors import Executed, Failure
from parti_shard.messages.batches import ForwardBatch, SendBatch
from tests.sim import shared_calls

if TYPE_CHECKING:
    from tests.sim.process import Process


@dataclass
class Sent:
    """One message of a client."""

    partition: int  # after the last split
    key: int | None  # with key order, its key's index in that partition
    idempotent: bool
    origin: str = ""  # the run of the member that it entered at
    stream: int = 0  # its client's stream there
    order: int = 0  # its position in the order of entry
    admissions: list[tuple[str, int]] = field(default_factory=list)  # process, epoch
    executions: list[tuple[str, int]] = field(default_factory=list)
    outcome: str = ""  # empty, the client's outcome, or "gone" if the client was lost
    executed: Executed = Executed.UNKNOWN
    again: bool = False  # retried after an unknown outcome
    held_back: bool = False  # it waited for room for its reply, so other clients may pass it

    is_read: bool = False  # it calls a shared method

    @property
    def awaits(self) -> bool:
        """Whether it is a turn of an entity that workers report as awaiting."""
        return not self.is_read and shared_calls.turns_await(self.partition)

    def describe(self) -> str:
        return (
            f"partition {self.partition} from {self.origin or 'nowhere'} as {self.order}:"
            f" admitted {self.admissions}, executed {self.executions}, outcome {self.outcome!r}"
        )


class MessageChecks:
    """All messages of one run, by their payload, which is unique."""

    def __init__(self) -> None:
        self.sent: dict[bytes, Sent] = {}
        self.outcomes: Counter[str] = Counter()
        self._entered = 0
        self._last_run: dict[tuple[object, ...], tuple[int, bytes]] = {}
        self._last_order: dict[tuple[object, ...], tuple[int, bytes]] = {}
        # By client stream, key and `is_read`: the latest of the calls that have been admitted.
        self._latest_call: dict[tuple[str, int, int, int | None, bool], Sent] = {}

    def send(self, uid: bytes, partition: int, key: int | None, *, idempotent: bool) -> None:
        self.sent[uid] = Sent(partition, key, idempotent, is_read=shared_calls.is_read(uid))

    def entered(self, process: Process, stream: int, batch: SendBatch) -> None:
        """Record the order in which a client's messages reach their origin, for G4."""
        for uid in batch.payloads:
            message = self.sent[uid]
            assert not message.origin, f"{uid!r} entered twice"
            self._entered += 1
            message.origin, message.stream, message.order = process.name, stream, self._entered

    def held_back(self, uid: bytes) -> None:
        """Note that a message waits for room for its reply, and so only follows its own client."""
        self.sent[uid].held_back = True

    def sent_again(self, uid: bytes) -> None:
        """Exempt a message from the order check, because it may be sent again behind others."""
        self.sent[uid].again = True

    def admitted(self, process: Process, batch: ForwardBatch, *, overtime: bool) -> None:
        """Check admitted messages. In overtime (available mode) their order is not checked."""
        rows = zip(batch.payloads, batch.partitions, batch.epochs, strict=True)
        for uid, partition, epoch in rows:
            message = self.sent[uid]
            assert process.member is not None
            holder = process.member.table.splits.holder(message.partition)
            assert holder == partition, f"{uid!r} at the wrong partition {partition}"
            assert message.executed is not Executed.NO or message.outcome in ("", "gone"), (
                f"{uid!r} is admitted after its outcome: {message.describe()}"
            )
            if not message.admissions and not overtime and not message.again:
                self._first_admitted(uid, message, partition)
            message.admissions.append((process.name, epoch))

    def _first_admitted(self, uid: bytes, message: Sent, partition: int) -> None:
        if not message.is_read:
            # With key order, the keys of a partition that will be split may pass each other.
            shared = partition if message.key is None else message.partition
            for lane in sorted({message.partition, shared}):
                self._in_order(uid, message, lane)
        if not shared_calls.turns_await(message.partition):
            self._reads_and_turns_in_order(uid, message)

    def _reads_and_turns_in_order(self, uid: bytes, message: Sent) -> None:
        """Check that a client's reads and turns of one entity do not pass each other."""
        calls = message.origin, message.stream, message.partition, message.key
        other = self._latest_call.get((*calls, not message.is_read), message)
        passing = "turn" if message.is_read else "read"
        assert other.order <= message.order, (
            f"a later {passing} of its client has passed {uid!r}:\n  {message.describe()}\n"
            f"  {other.describe()}"
        )
        if self._latest_call.get((*calls, message.is_read), message).order <= message.order:
            self._latest_call[*calls, message.is_read] = message

    def _in_order(self, uid: bytes, message: Sent, partition: int) -> None:
        other = self._passed_by(self._last_order, uid, (partition, message.key))
        assert other is None, (
            f"{uid!r} is delivered after {other!r}:\n  {message.describe()}\n"
            f"  {self.sent[other].describe()}"
        )

    def _passed_by(
        self, latest: dict[tuple[object, ...], tuple[int, bytes]], uid: bytes, lane: object
    ) -> bytes | None:
        """Record a message in `latest`, and return a later one that has wrongly passed it."""
        message = self.sent[uid]
        of_origin, of_client = (message.origin, lane), (message.origin, lane, message.stream)
        last, other = latest.get(of_client if message.held_back else of_origin, (0, b""))
        # A nested call may pass other clients.
        for scope in (of_client,) if shared_calls.is_nested(uid) else (of_origin, of_client):
            latest[scope] = max(latest.get(scope, (0, b"")), (message.order, uid))
        return other if last >= message.order else None

    def executed(self, where: str, uid: bytes, epoch: int) -> None:
        message = self.sent[uid]
        if not message.executions and not message.again and not message.is_read:
            self._runs_in_order(uid, message, epoch)
        message.executions.append((where, epoch))
        assert len(message.executions) == 1 or message.idempotent, (
            f"{uid!r} ran {message.describe()}"
        )
        refused = message.outcome not in ("", "gone") and message.executed is Executed.NO
        assert not refused, f"{uid!r} runs after it was refused: {message.describe()}"

    def _runs_in_order(self, uid: bytes, message: Sent, epoch: int) -> None:
        """Check the order within one epoch; a paused worker may still finish an older one."""
        other = self._passed_by(self._last_run, uid, (message.partition, message.key, epoch))
        assert other is None, f"{uid!r} runs out of order: {message.describe()}"

    def answered(self, uid: bytes, epoch: int, failure: Failure | None) -> None:
        message = self.sent[uid]
        assert not message.outcome, f"{uid!r} has two outcomes: {message.describe()}"
        executed = Executed.YES if failure is None else failure.executed
        text = "OK" if failure is None else f"{failure.reason.name}/{executed.name}"
        message.outcome, message.executed = text, executed
        self.outcomes[text] += 1
        if executed is Executed.YES:
            epochs = [ran_under for _, ran_under in message.executions]
            assert epoch in epochs, (
                f"{uid!r} acknowledged under epoch {epoch}: {message.describe()}"
            )
        elif executed is Executed.NO:
            assert not message.executions, f"{uid!r} refused, but ran: {message.describe()}"

    def abandoned(self, uid: bytes) -> None:
        """Note that the message's client has exited or lost its stream."""
        message = self.sent[uid]
        if not message.outcome:
            message.outcome = "gone"
            self.outcomes["gone"] += 1
