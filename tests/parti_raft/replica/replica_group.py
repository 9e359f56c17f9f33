"""A group of replicas with disks and a network in memory."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from msgspec.structs import replace

from parti_raft.codec import decode_message, encode_message
from parti_raft.confchange import ChangeType, ConfChange, ConfChangeV2, SingleChange
from parti_raft.replica.entry_batch import pack_commands, unpack_commands
from parti_raft.replica.replica import Replica
from parti_raft.replica.values import (
    PersistJob,
    ReplicaLimits,
    ReplicaOutput,
    RestoredState,
    Tag,
)
from parti_raft.types import (
    ConfState,
    HardState,
    LogIndex,
    MemberId,
    Message,
    MessageType,
    Snapshot,
    Term,
)

CHUNK_BYTES = 64  # of a snapshot
A, B, C, D = (MemberId(n) for n in (1, 2, 3, 4))


class Journal:
    """A state machine that remembers its commands; the value of a command is its position."""

    def __init__(self) -> None:
        self.commands: list[bytes] = []
        self.changes: list[ConfChange] = []

    def apply(self, index: LogIndex, commands: Sequence[bytes]) -> Sequence[object]:
        start = len(self.commands)
        self.commands.extend(commands)
        return range(start, len(self.commands))

    def configured(self, index: LogIndex, change: ConfChange, conf: ConfState) -> None:
        self.changes.append(change)

    def freeze(self) -> Iterator[bytes]:
        data = pack_commands(self.commands)
        size = CHUNK_BYTES
        return (data[at : at + size] for at in range(0, len(data), size))

    def restore(self, index: LogIndex, data: bytes) -> None:
        self.commands = unpack_commands(data)


@dataclass
class Disk:
    """What one member has written; jobs wait in `queue` until the test lets them through."""

    state: RestoredState
    queue: list[PersistJob] = field(default_factory=list)
    writes: int = 0

    def write(self, job: PersistJob) -> None:
        self.writes += 1
        state = self.state
        if job.snapshot is not None:
            floor = (job.snapshot.index, job.snapshot.term)
            kept = [e for e in state.entries if e.index > job.snapshot.index]
            if not job.installed:
                kept = [e for e in state.entries if e.index > job.compact_to]
                terms = {e.index: e.term for e in state.entries}
                floor = (job.compact_to, terms.get(job.compact_to, state.floor_term))
                if job.compact_to <= state.floor_index:
                    floor = (state.floor_index, state.floor_term)
            state = replace(
                state,
                snapshot=job.snapshot,
                floor_index=floor[0],
                floor_term=floor[1],
                entries=kept,
            )
        if job.entries:
            first = job.entries[0].index
            state = replace(
                state, entries=[e for e in state.entries if e.index < first] + list(job.entries)
            )
        if job.hard_state is not None:
            state = replace(state, hard_state=job.hard_state)
        self.state = state


class Group:
    """Replicas in one process: disks that are slow on demand, a network that loses on demand."""

    def __init__(self, *members: MemberId, limits: ReplicaLimits | None = None) -> None:
        self.limits = limits or ReplicaLimits()
        start = Snapshot(LogIndex(1), Term(1), ConfState(voters=members), pack_commands([]))
        first = RestoredState(
            HardState(Term(1), MemberId(0), LogIndex(1)), start, LogIndex(1), Term(1)
        )
        self.disks = {member: Disk(first) for member in members}
        self.machines: dict[MemberId, Journal] = {}
        self.replicas: dict[MemberId, Replica] = {}
        self.cut: set[MemberId] = set()
        self.slow_disks: set[MemberId] = set()
        self.outcomes: dict[MemberId, ReplicaOutput] = {}
        self.sent: list[Message] = []
        for member in members:
            self.start(member)

    def start(self, member: MemberId) -> Replica:
        """(Re)start a member from its disk; what was not written is lost."""
        self.disks.setdefault(member, Disk(RestoredState())).queue.clear()
        machine = self.machines[member] = Journal()
        self.outcomes[member] = ReplicaOutput()
        replica = self.replicas[member] = Replica(
            member, machine, self.limits, self.disks[member].state, lambda low, _: low + member
        )
        return replica

    def settle(self) -> None:
        """Run everything that can run."""
        busy = True
        while busy:
            busy = False
            for member, replica in list(self.replicas.items()):
                output = replica.poll()
                self._collect(member, output)
                busy |= self._write(member, output.jobs)
                for message in output.messages:
                    busy = True
                    self._deliver(member, message)

    def _collect(self, member: MemberId, output: ReplicaOutput) -> None:
        seen = self.outcomes[member]
        for name in ("applied", "dropped", "unknown", "reads", "reads_dropped"):
            getattr(seen, name).extend(getattr(output, name))

    def _write(self, member: MemberId, jobs: list[PersistJob]) -> bool:
        disk = self.disks[member]
        disk.queue.extend(jobs)
        if member in self.slow_disks:
            return False
        done, disk.queue = disk.queue, []
        for job in done:
            disk.write(job)
            self.replicas[member].persisted(job)
        return bool(done)

    def _deliver(self, sender: MemberId, message: Message) -> None:
        self.sent.append(message)
        target = self.replicas.get(message.to)
        if target is None or {sender, message.to} & self.cut:
            self.replicas[sender].report_unreachable(message.to)
            return
        target.receive([decode_message(encode_message(message))])
        if message.type is MessageType.SNAP:
            self.replicas[sender].report_snapshot(message.to, ok=True)

    def elect(self, member: MemberId) -> Replica:
        self.replicas[member].raw.campaign()
        self.settle()
        assert self.replicas[member].leads_with_own_entry
        return self.replicas[member]

    def tick(self, member: MemberId, times: int = 1) -> None:
        for _ in range(times):
            self.replicas[member].tick()
            self.settle()


def propose(group: Group, member: MemberId, *tags: str) -> None:
    for tag in tags:
        group.replicas[member].propose(tag, tag.encode())
    group.settle()


def values(pairs: list[tuple[Tag, object]]) -> dict[Tag, object]:
    return dict(pairs)


def add_learner(member: MemberId, context: bytes = b"") -> ConfChangeV2:
    return ConfChangeV2(changes=(SingleChange(ChangeType.ADD_LEARNER, member),), context=context)
