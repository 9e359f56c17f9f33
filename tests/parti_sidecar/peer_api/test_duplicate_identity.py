"""Who comes from another address is asked about at the known one."""

from __future__ import annotations

from collections.abc import AsyncIterator

import pytest

from parti_shard.errors import PartiError, Reason
from parti_shard.ids import MemberId
from parti_sidecar.peer_api import duplicate_identity as doubles
from parti_sidecar.peer_api.duplicate_identity import DuplicateDetector
from parti_sidecar.peer_api.handshake import this_run
from tests.parti_sidecar.fake_host import FakeCluster

TWO = MemberId(2)
ELSEWHERE = "127.0.0.1:1"
COPY = 77  # the run of a process on a copied disk


@pytest.fixture
async def cluster() -> AsyncIterator[FakeCluster]:
    made = FakeCluster(count=2)
    await made.start()
    yield made
    await made.stop()


@pytest.fixture
def judge(cluster: FakeCluster) -> DuplicateDetector:
    return DuplicateDetector(cluster.nodes[0].host)


async def refused(judge: DuplicateDetector, run: int, member: MemberId = TWO) -> bool:
    try:
        await judge.refuse(member, ELSEWHERE, run)
    except PartiError as error:
        return error.failure.reason is Reason.CONFLICT and "copied" in error.failure.message
    return False


async def test_a_second_process_is_refused_while_the_first_one_lives(
    judge: DuplicateDetector,
) -> None:
    assert await refused(judge, COPY)


async def test_the_same_process_may_be_known_by_another_address(judge: DuplicateDetector) -> None:
    assert not await refused(judge, this_run())


async def test_a_program_that_does_not_say_its_run_is_believed(judge: DuplicateDetector) -> None:
    assert not await refused(judge, 0)


async def test_a_member_that_moved_is_believed(
    cluster: FakeCluster, judge: DuplicateDetector
) -> None:
    await cluster.nodes[1].stop()
    assert not await refused(judge, COPY)


async def test_a_copy_does_not_slip_in_while_the_member_is_started_again(
    cluster: FakeCluster, judge: DuplicateDetector, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert await refused(judge, COPY)
    await cluster.nodes[1].stop()
    assert await refused(judge, COPY)
    assert not await refused(judge, COPY + 1), "the member itself, at another address"
    monkeypatch.setattr(doubles, "RESERVED_S", 0)
    assert not await refused(judge, COPY)


async def test_nobody_else_is_this_member(cluster: FakeCluster, judge: DuplicateDetector) -> None:
    assert await refused(judge, COPY, cluster.nodes[0].host.me)
