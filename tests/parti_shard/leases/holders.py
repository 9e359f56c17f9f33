"""A lease holder, and the ids that its tests use."""

from typing import Any

from parti_shard.leases.lease import (
    LeaseHolder,
)
from parti_shard.limits import LeaseTimes

TIMES = LeaseTimes(ttl_ms=1_000)
S1: Any = 1
S2: Any = 2
M1: Any = 11
INDEX: Any = 50


def holder() -> LeaseHolder:
    made = LeaseHolder(TIMES)
    made.open(S1)
    made.applied(INDEX)
    return made
