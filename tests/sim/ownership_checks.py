"""Check that each partition has one owner at a time, in real time (G1 and G2).

A member has authority over a partition while its gate would admit a message by its own clock and
its worker may still receive one. No two members may have it at the same moment. That includes a
paused member, which would admit as soon as it resumed. Authority is gained only through an applied
entry, a lease or a session, so it is checked whenever one of these changes.

In available mode a member keeps admitting for a while after its lease, during which the next owner
may start. The rule then applies to members with a live lease, and the overtime is bounded.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from parti_shard.ids import Epoch, MemberId, PartitionId, SessionId
from parti_shard.member.member import Member
from parti_shard.owner.held_partition import Stage
from parti_shard.state_machine.commands import Intent
from parti_shard.state_machine.table import Table

if TYPE_CHECKING:
    from tests.sim.process import Process

_MAY_ADMIT = frozenset({Stage.GRANTED, Stage.ASSIGNED, Stage.STARTED})


class OwnershipChecks:
    """All processes of one run. `live` are those that exist, frozen ones included."""

    def __init__(self, slots: int, *, overtime_allowed: bool) -> None:
        self._slots = slots
        self._overtime_allowed = overtime_allowed
        self.live: dict[Process, Member] = {}
        self._epochs: list[Epoch] = []
        self._sessions: dict[SessionId, MemberId] = {}
        self._given_up: set[SessionId] = set()  # their members may have asked to close them
        self._owning: set[SessionId] = set()
        self._admitted: dict[int, tuple[int, str]] = {}  # slot -> newest epoch, worker
        self._lease: dict[Process, tuple[SessionId, int]] = {}

    def authority(self, process: Process, member: Member, slot: int) -> Epoch | None:
        """Return the epoch under which this member may admit now, or None."""
        partition = member.table.splits.holder(slot)
        gate, intake = member.router._gate, member.router._intake
        if not gate.live(process.now_ms()) or not gate.mine(partition):
            return None
        holding = intake.holdings.get(partition)
        if holding is None or holding.stage not in _MAY_ADMIT:
            return None
        admits = gate.admits(partition, holding.epoch, process.now_ms())
        return holding.epoch if admits else None

    def _slots_of(self, table: Table, partition: int) -> range:
        """Return a partition's key slots. Checks use slots because members may lag on a split."""
        return range(partition, self._slots, table.splits.modulus(PartitionId(partition)))

    def check_partitions(self, table: Table, partitions: Iterable[PartitionId]) -> None:
        for slot in (slot for each in partitions for slot in self._slots_of(table, each)):
            holders = [
                (process.name, epoch)
                for process, member in self.live.items()
                if member.table.partitions
                and not self.in_overtime(process)
                and (epoch := self.authority(process, member, slot)) is not None
            ]
            assert len(holders) <= 1, f"partition {slot} has two owners: {holders}"

    def in_overtime(self, process: Process) -> bool:
        """Return whether the process is past its lease in available mode."""
        if not self._overtime_allowed:
            return False
        return process.now_ms() >= self.live[process].router._gate.overtime_from_ms

    def poll_ended(self, process: Process, member: Member, changed: Iterable[PartitionId]) -> None:
        """Check every partition over which this member may have gained authority."""
        own = member.session
        record = member.table.members.get(member.me)
        if own._closing or (record is not None and record.intent is Intent.REMOVE):
            self._given_up.add(own.session)
        gate = member.router._gate
        lease = gate.session, gate.live_until_ms
        if self._lease.get(process) != lease:
            self._lease[process] = lease
            table = member.table
            mine = [PartitionId(p) for p in range(table.partitions) if table.owner[p] == member.me]
            self.check_partitions(table, mine)
        else:
            self.check_partitions(member.table, changed)

    def first_applied(self, table: Table) -> None:
        """Check epochs and sessions when an entry is applied for the first time on any member."""
        epochs = [table.epoch[table.splits.holder(slot)] for slot in range(self._slots)]
        if self._epochs:
            for partition, (old, new) in enumerate(zip(self._epochs, epochs, strict=True)):
                assert new in (old, old + 1), f"partition {partition}: epoch {old}, then {new}"
        self._epochs = epochs
        for session in self._sessions.keys() - table.sessions.keys():
            self._session_over(session)
        self._sessions, self._owning = dict(table.sessions), set(table.session)
        self.check_partitions(table, table.take_changed())

    def _session_over(self, session: SessionId) -> None:
        """Check that an ended session's lease is over, unless it was closed owning nothing."""
        for process, member in self.live.items():
            holder = member.session.holder
            if holder.session != session:
                continue
            if session not in self._owning and session in self._given_up:
                continue
            left_ms = holder.live_until_ms - process.now_ms()
            assert left_ms <= 0, f"session {session} of {process.name} ends {left_ms} ms early"

    def admitted(self, process: Process, worker: int, partition: int, epoch: int) -> None:
        """Check that admitted epochs never fall, and that only one worker ever uses an epoch."""
        name = f"{process.name} worker {worker}"
        if self.in_overtime(process):
            return  # two owners are allowed; only the epoch distinguishes them
        table = self.live[process].table
        for slot in self._slots_of(table, partition):
            self._used(slot, epoch, name)
        self.check_partitions(table, (PartitionId(partition),))

    def _used(self, partition: int, epoch: int, name: str) -> None:
        newest, by = self._admitted.get(partition, (0, ""))
        assert epoch >= newest, (
            f"partition {partition}: {name} admits under epoch {epoch},"
            f" {by} did under {newest} before"
        )
        assert epoch > newest or by in ("", name), (
            f"partition {partition}: epoch {epoch} is used by {by} and {name}"
        )
        self._admitted[partition] = epoch, name
