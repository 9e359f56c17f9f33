"""A member that connects from a new address is checked against its known address."""

from collections.abc import AsyncIterator

import pytest

from parti_shard.errors import PartiError, Reason
from parti_shard.ids import MemberId
from parti_sidecar.peer_api import duplicate_identity
from parti_sidecar.peer_api.duplicate_identity import DuplicateDetector
from parti_sidecar.peer_api.handshake import this_run
from parti_sidecar.rpc.status import detail_of, failure_from
from tests.parti_sidecar.stub_sidecar import FakeCluster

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
def detector(cluster: FakeCluster) -> DuplicateDetector:
    return DuplicateDetector(cluster.nodes[0].sidecar)


async def refused(detector: DuplicateDetector, run: int, member: MemberId = TWO) -> bool:
    try:
        await detector.refuse(member, ELSEWHERE, run)
    except PartiError as error:
        return error.failure.reason is Reason.CONFLICT and "copied" in error.failure.message
    return False


@pytest.mark.slow
async def test_a_second_process_is_refused_while_the_first_one_lives(
    detector: DuplicateDetector,
) -> None:
    assert await refused(detector, COPY)


async def test_the_refusal_is_recognised_by_its_field(detector):
    with pytest.raises(PartiError, match="this is a second process with its identity") as caught:
        await detector.refuse(TWO, ELSEWHERE, COPY)
    received = failure_from(detail_of(caught.value.failure))
    assert received.duplicate_identity


async def test_the_same_process_may_be_known_by_another_address(
    detector: DuplicateDetector,
) -> None:
    assert not await refused(detector, this_run())


async def test_an_old_version_without_a_run_id_is_accepted(detector: DuplicateDetector) -> None:
    assert not await refused(detector, 0)


async def test_a_member_that_moved_is_accepted(
    cluster: FakeCluster, detector: DuplicateDetector
) -> None:
    await cluster.nodes[1].stop()
    assert not await refused(detector, COPY)


async def test_a_copy_stays_refused_while_the_original_restarts(
    cluster: FakeCluster, detector: DuplicateDetector, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert await refused(detector, COPY)
    await cluster.nodes[1].stop()
    assert await refused(detector, COPY)
    assert not await refused(detector, COPY + 1), "the member itself, at another address"
    monkeypatch.setattr(duplicate_identity, "RESERVED_S", 0)
    assert not await refused(detector, COPY)


async def test_another_process_with_this_members_id_is_refused(
    cluster: FakeCluster, detector: DuplicateDetector
) -> None:
    assert await refused(detector, COPY, cluster.nodes[0].sidecar.me)


async def test_a_copy_that_advertises_the_address_of_the_original_is_refused_for_good(
    cluster: FakeCluster, detector: DuplicateDetector, monkeypatch: pytest.MonkeyPatch
) -> None:
    address = cluster.nodes[0].sidecar.address_of(TWO)
    with pytest.raises(PartiError, match="copied"):
        await detector.refuse(TWO, address, COPY)
    await cluster.nodes[1].stop()
    monkeypatch.setattr(duplicate_identity, "RESERVED_S", 0)
    await detector.refuse(TWO, address, COPY + 1)  # the original, restarted
    with pytest.raises(PartiError, match="copied"):
        await detector.refuse(TWO, address, COPY)
