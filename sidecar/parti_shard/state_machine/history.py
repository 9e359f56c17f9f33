"""The most recent changes of each partition, as a bounded part of the replicated table.

Any member can use them to explain since when and why a partition has its owner, also after
restarts.
"""

from enum import IntEnum
from typing import NamedTuple

from parti_shard.ids import Epoch, LogIndex, MemberId
from parti_shard.state_machine.commands import Cause

CHANGES_KEPT = 4  # History entries kept per partition: enough for its last grant and what ended it.


class Change(IntEnum):
    """What happened to a partition."""

    GRANTED = 1
    REVOKED = 2
    RELEASED = 3
    EXPIRED = 4
    CLOSED = 5

    @property
    def label(self) -> str:
        return self.name.lower()


class PartitionChange(NamedTuple):
    """One change of a partition. `member` is the owner; for a revoke, the one that must release."""

    at_index: LogIndex
    at_unix_ms: int  # the proposer's wall clock; for display, never for decisions
    change: Change
    member: MemberId
    epoch: Epoch
    cause: Cause
