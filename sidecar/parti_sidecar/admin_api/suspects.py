"""Converts the partitions that may have killed a worker into messages of the admin API."""

from collections.abc import Iterable

from parti_proto import admin_pb2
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
