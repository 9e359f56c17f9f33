"""Commands that the leader has proposed but not yet applied, tracked to avoid duplicates.

A partition has at most one pending command. It is settled when the partition's row changes, when
the command is rejected or dropped, or after a deadline. Proposing it again is harmless, because
every command names the epoch that it expects.
"""

from collections.abc import Collection, Iterable
from itertools import batched, takewhile

from parti_shard.ids import NO_MEMBER, PartitionId, SessionId
from parti_shard.state_machine.command_codec import COMMANDS_MAX
from parti_shard.state_machine.commands import (
    Announce,
    Command,
    ExpireSession,
    Grant,
    Release,
    Revoke,
)
from parti_shard.state_machine.table_state import TableState

PROPOSAL_DEADLINE_MS = 5_000
# Limits the grants in one log entry, because a member applies an entry in one loop iteration and
# renews no lease meanwhile.
GRANTS_AT_ONCE = 2_048


class Proposals:
    """Pending commands: at most one per partition and one per session."""

    __slots__ = ("_moving", "_partitions", "_sessions", "timeouts")

    def __init__(self) -> None:
        self._partitions: dict[PartitionId, tuple[Command, int]] = {}
        self._sessions: dict[SessionId, int] = {}
        self._moving = 0  # The number of pending revokes and announcements that name a next owner.
        self.timeouts = 0

    def clear(self) -> None:
        self._partitions.clear()
        self._sessions.clear()
        self._moving = 0

    @property
    def moving(self) -> int:
        return self._moving

    def portion(self, table: TableState, free: Iterable[PartitionId]) -> list[PartitionId]:
        """Return the partitions to grant now, up to GRANTS_AT_ONCE pending grants.

        The last one may exceed the limit, because a parent is granted with all its children.
        """
        room = GRANTS_AT_ONCE - cost(table, self._partitions)
        found: list[PartitionId] = []
        if room <= 0:
            return found
        for partition in sorted(free):
            if partition not in self._partitions:
                found.append(partition)
                room -= cost(table, (partition,))
                if room <= 0:
                    break
        return found

    def releases(self, table: TableState, released: Iterable[PartitionId]) -> list[PartitionId]:
        """Return the releases to answer now; limited in a split, where grants create children."""
        return self.portion(table, released) if table.splits.pending else sorted(released)

    def add(self, commands: Iterable[Command], now_ms: int) -> None:
        until_ms = now_ms + PROPOSAL_DEADLINE_MS
        for command in commands:
            if isinstance(command, ExpireSession):
                self._sessions[command.session] = until_ms
            elif isinstance(command, Grant | Revoke | Release | Announce):
                self.settle(command.partition)
                self._partitions[command.partition] = (command, until_ms)
                self._moving += _is_move(command)

    def settle(self, partition: PartitionId) -> None:
        """Note that the partition changed, or that its command has failed."""
        found = self._partitions.pop(partition, None)
        if found is not None:
            self._moving -= _is_move(found[0])

    def settle_session(self, session: SessionId) -> None:
        self._sessions.pop(session, None)

    def failed(self, command: Command) -> None:
        """Note that a command was rejected by the table, or never reached the log."""
        if isinstance(command, ExpireSession):
            self.settle_session(command.session)
        elif isinstance(command, Grant | Revoke | Release | Announce):
            found = self._partitions.get(command.partition)
            if found is not None and found[0] == command:
                self.settle(command.partition)

    def expire(self, now_ms: int) -> None:
        """Drop the pending commands whose deadline has passed."""
        if not (self._partitions or self._sessions):
            return
        late = takewhile(lambda each: now_ms >= each[1][1], self._partitions.items())
        for partition, _ in list(late):
            self.settle(partition)
            self.timeouts += 1
        for session in [s for s, until_ms in self._sessions.items() if now_ms >= until_ms]:
            self.settle_session(session)
            self.timeouts += 1

    def of(self, partition: PartitionId) -> Command | None:
        found = self._partitions.get(partition)
        return found[0] if found else None

    def has_session(self, session: SessionId) -> bool:
        return session in self._sessions

    def check_invariants(self) -> None:
        moving = sum(_is_move(command) for command, _ in self._partitions.values())
        assert moving == self._moving, (moving, self._moving)


def entries(commands: list[Command]) -> Iterable[list[Command]]:
    """Split commands into log entries. An expiry stays with the first grants."""
    return [list(batch) for batch in batched(commands, COMMANDS_MAX, strict=False)]


def cost(table: TableState, partitions: Collection[PartitionId]) -> int:
    """Count these partitions plus the new partitions that a pending split grants with them."""
    if not table.splits.pending:
        return len(partitions)
    children = table.partitions // table.splits.counts[-2] - 1
    return len(partitions) + children * len(table.splits.pending.intersection(partitions))


def moves_at_once(table: TableState) -> int:
    """Return the limit on concurrent moves; lower in a split, where each causes many grants."""
    most = table.policy.moves_in_flight_max
    if not table.splits.pending:
        return most
    factor = table.partitions // table.splits.counts[-2]
    return min(most, max(1, GRANTS_AT_ONCE // factor))


def _is_move(command: Command) -> bool:
    return isinstance(command, Revoke | Announce) and command.target != NO_MEMBER
