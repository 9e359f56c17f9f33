"""What a member reports about a partition that may have killed its worker.

`owner/suspects.py` decides which partitions those are.
"""

from enum import IntEnum

import msgspec

from parti_shard.ids import PartitionId


class Activity(IntEnum):
    """What a lost worker was doing with a partition; the likeliest cause comes first."""

    RETRYING = 1  # work during which an earlier worker had died
    LOADING = 2
    PREPARING = 3  # for a warm move
    ANSWERING = 4  # a message was unanswered
    RUNNING = 5  # it had just started the partition, whose reminders and feeds need no message


_PHRASES = {
    Activity.RETRYING: "while it retried a reminder, tell or record that a crash had interrupted",
    Activity.LOADING: "while it loaded the partition",
    Activity.PREPARING: "while it prepared the partition",
    Activity.ANSWERING: "while it handled a message of the partition",
    Activity.RUNNING: "soon after it had started the partition",
}


class Suspect(msgspec.Struct, frozen=True):
    """A partition that stays at its member, because it may have killed the worker there."""

    partition: PartitionId
    activity: Activity  # at the latest death
    deaths: int  # in a row
    age_ms: int  # since the first of them
    # True if it was the only suspect of a repeated death. Then it stays without a time limit.
    is_confined: bool

    @property
    def cause(self) -> str:
        """Why the partition is suspect, as a clause."""
        times = f" {self.deaths} times in a row, last" if self.deaths > 1 else ""
        return f"the worker exited or froze{times} {_PHRASES[self.activity]}"
