"""Adapts the table to the replica's state machine interface.

An entry holds batches of commands (`command_codec.encode_batch`), and a batch's result is the list
of its commands' outcomes. A member that cannot read a committed batch must stop: the error
propagates from `apply` and terminates the process.
"""

from collections.abc import Sequence

from parti_raft.confchange import ChangeType, ConfChange, as_v2
from parti_raft.types import ConfState
from parti_shard.errors import ClusterTooNewError
from parti_shard.ids import LogIndex
from parti_shard.levels import NEWEST_LEVEL
from parti_shard.state_machine.command_codec import decode_batch, decode_member
from parti_shard.state_machine.commands import Outcome, Raise, Require
from parti_shard.state_machine.table import Table
from parti_shard.state_machine.table_codec import level_of_state

_ADDS = (ChangeType.ADD_VOTER, ChangeType.ADD_LEARNER)


class TableMachine:
    """Applies entries to one table. Raises ClusterTooNewError for levels above `newest_level`."""

    def __init__(self, table: Table, newest_level: int = NEWEST_LEVEL) -> None:
        self.table = table
        self._newest_level = newest_level

    def apply(self, index: LogIndex, commands: Sequence[bytes]) -> Sequence[object]:
        """Apply the batches of one entry; return the outcomes of each."""
        self.table.advance(index)
        return [self._apply_batch(index, batch) for batch in commands]

    def _apply_batch(self, index: LogIndex, batch: bytes) -> list[Outcome]:
        """Apply the commands in order. A failed `Require` rejects the rest of the batch."""
        at_unix_ms, commands = decode_batch(batch)
        outcomes: list[Outcome] = []
        for command in commands:
            if isinstance(command, Raise) and command.level > self._newest_level:
                raise ClusterTooNewError(command.level, self._newest_level)
            outcomes.append(self.table.apply(index, at_unix_ms, command))
            if isinstance(command, Require) and not outcomes[-1].ok:
                return outcomes + [outcomes[-1]] * (len(commands) - len(outcomes))
        return outcomes

    def configured(self, index: LogIndex, change: ConfChange, conf: ConfState) -> None:
        """Add and remove members' records. A role change only advances `config_index`.

        A new member's record is in the change's context.
        """
        self.table.configured(index)
        change = as_v2(change)
        for single in change.changes:
            if single.type in _ADDS and change.context:
                self.table.member_added(index, decode_member(change.context))
            elif single.type is ChangeType.REMOVE:
                self.table.member_removed(index, single.member)
        del conf  # only Raft tracks the voters

    def snapshot(self) -> bytes:
        """Return the encoded table."""
        return self.table.snapshot()

    def restore(self, index: LogIndex, data: bytes) -> None:
        """Replace the table with a snapshot."""
        level = level_of_state(data)
        if level > self._newest_level:
            raise ClusterTooNewError(level, self._newest_level)
        self.table.restore(data)
        self.table.advance(index)
