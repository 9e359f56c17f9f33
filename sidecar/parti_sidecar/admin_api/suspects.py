"""Converts the partitions that may have killed a worker into replies of the admin API."""

from collections.abc import Iterable

from parti_common.text.problems import confined_text
from parti_proto import admin_pb2
from parti_shard.ids import PartitionId
from parti_shard.member.member import Member
from parti_shard.protocol.suspects import Suspect

LISTED_MAX = 256  # per member


def suspect_messages(suspects: Iterable[Suspect], at_unix_ms: int) -> list[admin_pb2.Suspect]:
    """Return the suspects that were reported at this time, the confined ones first."""
    ordered = sorted(suspects, key=lambda each: (not each.is_confined, each.partition))
    return [
        admin_pb2.Suspect(
            partition=each.partition,
            confined=each.is_confined,
            since_unix_ms=at_unix_ms - each.age_ms,
            deaths=each.deaths,
            cause=each.cause,
        )
        for each in ordered[:LISTED_MAX]
    ]


def explain_suspect(leader: Member, partition: PartitionId) -> list[str]:
    """Return a sentence for `parti explain` if the partition's owner reports it as a suspect."""
    report = leader.last_report(leader.table.owner[partition])
    if report is None or report.session != leader.table.session[partition]:
        return []
    if (suspect := report.suspects.get(partition)) is None:
        return []
    if suspect.is_confined:
        return [f"There, {confined_text(partition, suspect.cause)}."]
    return [f"It waits there to be tried with the next worker, because {suspect.cause}."]
