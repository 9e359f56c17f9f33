"""A member without a leader announces its address at the `join` names."""

import asyncio
from collections.abc import AsyncIterator
from typing import cast

import pytest

from parti_raft.types import MemberId
from parti_shard.errors import Executed, Failure, Reason
from parti_shard.member.member import Member
from parti_shard.state_machine.commands import Intent, SetIntent
from parti_sidecar.membership import forced_quorum, rejoin
from parti_sidecar.membership.join import Joiner
from parti_sidecar.membership.rejoin import rediscover_leader
from parti_sidecar.membership.removal import RemovedError
from tests.parti_sidecar.driver_harness import DriverHarness, drivers
from tests.support.waiting import until

TWO = MemberId(2)


@pytest.fixture
async def harness(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[DriverHarness]:
    monkeypatch.setattr(rejoin, "ALONE_S", 0.01)
    async with drivers(monkeypatch) as found:
        yield found


async def test_a_leader_with_a_stale_address_learns_the_new_one(
    harness: DriverHarness,
) -> None:
    first = await harness.found(2)
    await harness.stop(2)
    harness.cut.add(TWO)  # no Raft messages get through
    moved = harness.make(2, join=("127.0.0.1:6001",))
    await moved.driver.membership.start("127.0.0.1:7002")
    await until(lambda: first.driver.address_of(TWO) == "127.0.0.1:7002")
    assert moved.failure is None
    assert set(first.member.table.members) == {1, 2}


async def test_a_member_removed_while_offline_learns_it_through_join_and_exits(
    harness: DriverHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    first = await harness.found(2)
    await harness.stop(2)
    await first.driver.propose(SetIntent(TWO, Intent.REMOVE))
    await until(lambda: TWO not in first.member.table.members)
    harness.cut.add(TWO)
    monkeypatch.setattr(forced_quorum, "LOST_AFTER_MS", 0)
    back = await harness.start(2, join=("127.0.0.1:6001",))
    assert isinstance(await back.failed(), RemovedError)
    assert set(first.member.table.members) == {1}


class FakeJoiner:
    """A fake `Joiner` that counts its announcements in `asked`."""

    def __init__(self) -> None:
        self.asked = 0
        self.closed = False

    async def announce_address(self) -> dict[str, Failure]:
        self.asked += 1
        return {
            "here:1": Failure(Reason.NO_LEADER, Executed.NO, "this member does not lead"),
            f"there:{self.asked}": Failure(Reason.UNKNOWN_MEMBER, Executed.NO, "removed"),
        }

    async def close(self) -> None:
        self.closed = True


class RecordingHost:
    """A fake host that records the `left_behind` reports."""

    def __init__(self) -> None:
        self.told_by: list[str] = []

    def now_ms(self) -> int:
        return 7

    def left_behind(self, told_by: str) -> None:
        self.told_by.append(told_by)


async def test_nothing_is_announced_while_there_is_a_leader(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    led = iter([True, True, False, True, False])
    done = asyncio.Event()

    def quorum_seen(_member: Member, now_ms: int) -> bool:
        assert now_ms == 7
        seen = next(led, None)
        if seen is None:
            done.set()
        return seen is not False

    monkeypatch.setattr(rejoin, "quorum_seen", quorum_seen)
    monkeypatch.setattr(rejoin, "ALONE_S", 0)
    host, asker = RecordingHost(), FakeJoiner()
    task = asyncio.create_task(rediscover_leader(host, cast("Member", None), cast("Joiner", asker)))
    async with asyncio.timeout(10):
        await done.wait()
    task.cancel()
    await asyncio.wait([task])
    assert asker.asked == 2
    assert host.told_by == ["there:1", "there:2"]
    assert asker.closed
