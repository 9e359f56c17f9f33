"""The partitions that may have killed this member's worker."""

from dataclasses import dataclass

from parti_shard.ids import PartitionId
from parti_shard.protocol.suspects import Activity, Suspect


@dataclass(slots=True)
class _Record:
    activity: Activity
    since_ms: int
    deaths: int = 0
    is_confined: bool = False


class Suspects:
    """The suspects of one member."""

    def __init__(self) -> None:
        self.known: dict[PartitionId, _Record] = {}

    def report(self, now_ms: int) -> tuple[Suspect, ...]:
        """Return the suspects for a renewal or the status."""
        return tuple(
            Suspect(partition, each.activity, each.deaths, now_ms - each.since_ms, each.is_confined)
            for partition, each in self.known.items()
        )
