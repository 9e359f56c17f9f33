"""A group of members whose partitions have owners."""

from parti_shard.ids import MemberId
from tests.parti_shard.member_harness import (
    A,
    B,
    C,
    Harness,
)


def settled(*voters: MemberId, **settings: object) -> Harness:
    """A cluster in which every member owns something; rebalancing is over."""
    harness = Harness(*(voters or (A, B, C)), **settings)  # type: ignore[arg-type]
    harness.wait(harness.settled)
    harness.wait(lambda: len(set(harness.served_by())) == len(harness.nodes), 5_000)
    harness.run(2_000)
    return harness


def owned(harness: Harness, member: MemberId) -> list[int]:
    return [p for p, owner in enumerate(harness.served_by()) if owner == member]
