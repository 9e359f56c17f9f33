"""What the leader says about the member to which a partition is pinned."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from parti_proto.admin_pb2 import Status
from parti_shard.placement.eligibility import Standing
from parti_sidecar.admin_api import pins

LEADER, TARGET = 1, 2
SERVES = Status(worker_attached=True)


@pytest.mark.parametrize(
    ("target", "other", "owner", "status", "obstacle"),
    [
        (Standing.RECEIVES, Standing.RECEIVES, LEADER, SERVES, ""),
        (Standing.RECEIVES, Standing.RECEIVES, LEADER, None, "does not answer"),
        (Standing.RECEIVES, Standing.RECEIVES, LEADER, Status(), "has no worker"),
        (Standing.SHEDS, Standing.RECEIVES, LEADER, SERVES, "SHEDS"),
        (Standing.SHEDS, Standing.RECEIVES, TARGET, SERVES, "SHEDS"),
        (Standing.CORDONED, Standing.RECEIVES, LEADER, SERVES, "CORDONED"),
        (Standing.CORDONED, Standing.RECEIVES, TARGET, SERVES, ""),
        (Standing.CORDONED, Standing.SHEDS, LEADER, SERVES, ""),
        (None, None, LEADER, SERVES, None),
    ],
)
async def test_the_obstacle_follows_placement_and_the_members_own_answer(
    monkeypatch, target, other, owner, status, obstacle
) -> None:
    monkeypatch.setattr(pins, "status_at", AsyncMock(return_value=status))
    standings = {LEADER: other, TARGET: target}
    judged = {member: (one, one.name) for member, one in standings.items() if one is not None}
    leader = SimpleNamespace(
        coordinator=SimpleNamespace(standing=judged.get),
        table=SimpleNamespace(members=standings, owner=[owner]),
    )
    assert await pins.obstacle_to_pin(SimpleNamespace(me=LEADER), leader, 0, TARGET) == obstacle
