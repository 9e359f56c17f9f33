"""The leader's part of announced moves: announce them, withdraw them, and end their patience.

An announcement names the target and leaves the partition OWNED, so that its owner can choose the
moment (`owner/quiet_moves.py`). A new leader counts the patience from its own start.
"""

from collections.abc import Mapping
from collections.abc import Set as AbstractSet
from itertools import takewhile

from parti_shard.ids import NO_MEMBER, MemberId, PartitionId
from parti_shard.leader.proposals import Proposals
from parti_shard.levels import ANNOUNCED_MOVES_LEVEL
from parti_shard.placement.eligibility import Standing
from parti_shard.placement.planning import PlannedMove
from parti_shard.state_machine.commands import Announce, Cause, Command, Revoke
from parti_shard.state_machine.table import Table


class Announcements:
    """Tracks the announced moves of the table."""

    def __init__(self, table: Table, proposals: Proposals) -> None:
        self._table = table
        self._proposals = proposals
        # partition -> when this leader saw its first announcement in this epoch; oldest first
        self.since_ms: dict[PartitionId, int] = {}
        self._epochs: dict[PartitionId, int] = {}
        # Announced moves that lost their target or their reason. Plans ignore them.
        self.obsolete: set[PartitionId] = set()

    def clear(self) -> None:
        self.since_ms.clear()
        self._epochs.clear()
        self.obsolete.clear()

    def follow(
        self,
        partition: PartitionId,
        standings: Mapping[MemberId, Standing],
        receivers: AbstractSet[MemberId],
        now_ms: int,
    ) -> None:
        """Update one partition after its row or the standings have changed."""
        table = self._table
        self.obsolete.discard(partition)
        announced = partition in table.announced
        if not announced or self._epochs.get(partition) != table.epoch[partition]:
            self.since_ms.pop(partition, None)
            self._epochs.pop(partition, None)
        if announced:
            self.since_ms.setdefault(partition, now_ms)
            self._epochs[partition] = table.epoch[partition]
            if not self._is_wanted(partition, standings, receivers):
                self.obsolete.add(partition)

    def _is_wanted(
        self,
        partition: PartitionId,
        standings: Mapping[MemberId, Standing],
        receivers: AbstractSet[MemberId],
    ) -> bool:
        """Return whether the move still has its target and its reason, as far as is known."""
        table = self._table
        target, cause = table.target[partition], table.announced[partition]
        if target not in receivers and standings.get(target) is not Standing.UNHEARD:
            return False
        pinned = table.pins.get(partition, NO_MEMBER)
        if pinned == target:
            return True
        if pinned in receivers or cause is Cause.MANUAL:
            return False
        if standings.get(table.owner[partition]) in (Standing.SHEDS, Standing.UNHEARD):
            return True
        return cause is Cause.REBALANCE and table.policy.rebalance

    def begin(self, move: PlannedMove) -> Announce | Revoke:
        """Return the command that begins a move; only one to another member is announced."""
        table = self._table
        patient = table.level >= ANNOUNCED_MOVES_LEVEL and table.policy.move_patience_ms > 0
        kind = Announce if patient and move.target not in (NO_MEMBER, move.source) else Revoke
        return kind(move.partition, table.epoch[move.partition], move.target, move.cause)

    def due(self, standings: Mapping[MemberId, Standing], now_ms: int) -> list[Command]:
        """Return the commands that withdraw obsolete moves, and revoke those without patience left.

        An obsolete move of a drained owner is replaced by the next plan instead of withdrawn, so
        that its patience does not start again.
        """
        table, found = self._table, dict[PartitionId, Command]()
        over = takewhile(lambda each: not self.patience_left_ms(each, now_ms), self.since_ms)
        for partition in over:
            if partition not in self.obsolete:
                target, cause = table.target[partition], table.announced[partition]
                found[partition] = Revoke(partition, table.epoch[partition], target, cause)
        for partition in sorted(self.obsolete):
            if standings.get(table.owner[partition]) is not Standing.SHEDS:
                cause = table.announced[partition]
                found[partition] = Announce(partition, table.epoch[partition], NO_MEMBER, cause)
        return [each for partition, each in found.items() if self._proposals.of(partition) is None]

    def patience_left_ms(self, partition: PartitionId, now_ms: int) -> int:
        """Return the time until an announced partition is revoked."""
        since_ms = self.since_ms.get(partition, now_ms)
        return max(0, since_ms + self._table.policy.move_patience_ms - now_ms)
