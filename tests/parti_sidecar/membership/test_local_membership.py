"""How a member comes into its cluster: it founds one, or is taken in."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

import pytest

from parti_raft.types import MemberId
from parti_shard.errors import Executed, Failure, PartiError, Reason, refuse
from parti_shard.limits import LeaseTimes
from parti_shard.state_machine.policy import Policy
from parti_sidecar.host.host import Admission
from parti_sidecar.membership import join, rejoin
from parti_sidecar.process.supervisor import TaskFailedError
from parti_sidecar.storage.base import Identity, WriteFailed
from parti_sidecar.storage.memory import MemoryStorage
from tests.parti_sidecar.driver_harness import (
    DriverHarness,
    applicant,
    applicant_of,
    drivers,
    refusal,
    until,
)

ME = MemberId(1)
TTL_MS = LeaseTimes().ttl_ms
SHORT_S = 0.2


@pytest.fixture
async def world(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[DriverHarness]:
    async with drivers(monkeypatch) as found:
        yield found


async def test_bootstrap_happens_once_and_may_be_said_twice(world: DriverHarness) -> None:
    run = await world.start(1)
    bootstrap = run.driver.membership.bootstrap
    assert await bootstrap("c", 4, Policy(), TTL_MS) == "c"
    member = run.member
    assert await bootstrap("c", 4, Policy(), TTL_MS) == "c"
    assert run.member is member
    assert await refusal(bootstrap("d", 4, Policy(), TTL_MS)) == (Reason.CONFLICT, Executed.NO)
    with pytest.raises(PartiError, match="has 4 partitions for good, not 8") as refused:
        await bootstrap("c", 8, Policy(), TTL_MS)
    assert refused.value.failure.reason is Reason.CONFLICT


async def test_bootstrap_is_refused_against_the_settings(world: DriverHarness) -> None:
    named = await world.start(1, cluster_id="mine")
    assert (await refusal(named.driver.membership.bootstrap("c", 4, Policy(), TTL_MS)))[0] is (
        Reason.WRONG_CLUSTER
    )
    assert named.driver.membership.cluster_id == ""


async def test_a_joining_member_may_be_told_to_found_the_cluster(world: DriverHarness) -> None:
    run = await world.start(2, join=("127.0.0.1:1",))
    assert await run.driver.membership.bootstrap("c", 4, Policy(), TTL_MS) == "c"
    assert await run.driver.membership.bootstrap("c", 4, Policy(), TTL_MS) == "c"
    await until(lambda: not run.driver.ready_missing())


async def test_a_joining_member_founds_nothing_beside_a_cluster(
    world: DriverHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    answers = [Failure(Reason.NO_LEADER, Executed.NO, "no leader now")]

    async def ask(_address: str, _request: object, _credentials: object) -> None:
        raise PartiError(answers[-1])

    monkeypatch.setattr(join, "ask", ask)
    run = await world.start(2, join=("127.0.0.1:1",))
    assert (await refusal(run.driver.membership.bootstrap("c", 4, Policy(), TTL_MS)))[
        0
    ] is Reason.CONFLICT
    assert run.driver.membership.cluster_id == ""
    answers.append(Failure(Reason.NOT_READY, Executed.NO, "not part of a cluster"))
    assert await run.driver.membership.bootstrap("c", 4, Policy(), TTL_MS) == "c"


async def test_a_member_that_is_taken_in_while_it_is_told_to_found_stays_a_joiner(
    world: DriverHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The leader has committed it: a founding now would make two clusters of one name."""
    asked, answer = asyncio.Event(), asyncio.Event()

    async def ask(_address: str, _request: object, _credentials: object) -> Admission:
        asked.set()
        await answer.wait()
        return Admission("c", {ME: "127.0.0.1:6001"})

    monkeypatch.setattr(join, "ask", ask)
    run = await world.start(2, join=("127.0.0.1:1",))
    await asked.wait()
    founding = asyncio.ensure_future(run.driver.membership.bootstrap("c", 4, Policy(), TTL_MS))
    await asyncio.sleep(0)
    answer.set()
    assert await refusal(founding) == (Reason.CONFLICT, Executed.NO)
    await until(lambda: run.driver.membership.cluster_id == "c")
    assert run.member.replica.conf_state.voters == ()
    assert (
        await run.driver.membership.bootstrap("c", 8, Policy(), TTL_MS) == "c"
    )  # it knows no table yet


async def test_two_members_that_are_told_to_found_at_once_do_not_found_two_clusters(
    world: DriverHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def ask(address: str, request: object, _credentials: object) -> Admission:
        try:
            return await world.running[MemberId(int(address[-1]))].membership.admit(
                applicant_of(request)
            )
        finally:
            await asyncio.sleep(0.01)  # the way back

    monkeypatch.setattr(join, "ask", ask)
    one = await world.start(1, join=("127.0.0.1:6002",))
    two = await world.start(2, join=("127.0.0.1:6001",))
    founding = [run.driver.membership.bootstrap("c", 4, Policy(), TTL_MS) for run in (one, two)]
    ends = await asyncio.gather(*founding, return_exceptions=True)
    assert ends.count("c") < 2
    assert any(isinstance(end, PartiError) for end in ends)
    if "c" not in ends:  # nobody did: whoever is told again does
        assert await one.driver.membership.bootstrap("c", 4, Policy(), TTL_MS) == "c"


async def test_a_founder_that_asks_itself_under_another_name_founds(
    world: DriverHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def ask(_address: str, request: object, _credentials: object) -> Admission:
        return await world.running[ME].membership.admit(applicant_of(request))

    monkeypatch.setattr(join, "ask", ask)
    run = await world.start(1, join=("127.0.0.2:6001",))
    assert await run.driver.membership.bootstrap("c", 4, Policy(), TTL_MS) == "c"


class DiesNamed(MemoryStorage):
    """The power fails when the cluster is named."""

    def set_identity(self, identity: Identity) -> None:
        raise WriteFailed("the power failed")


async def half_founded(world: DriverHarness, monkeypatch: pytest.MonkeyPatch) -> None:
    run = world.make(1, bootstrap=True)
    monkeypatch.setattr(run.storage, "__class__", DiesNamed)
    with pytest.raises(WriteFailed):
        await run.driver.membership.start("127.0.0.1:6001")
    del world.runs[ME], world.running[ME]
    world.disks[ME].crash()


async def test_a_disk_that_fails_while_a_cluster_is_founded_ends_the_process(
    world: DriverHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Who was told to found asks no more to be taken in: it would wait for ever."""
    run = await world.start(2, join=("127.0.0.1:1",))
    monkeypatch.setattr(run.storage, "__class__", DiesNamed)
    with pytest.raises(WriteFailed):
        await run.driver.membership.bootstrap("c", 4, Policy(), TTL_MS)
    assert isinstance(run.failure, WriteFailed)


async def test_a_founding_that_was_cut_short_can_be_done_again(
    world: DriverHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    await half_founded(world, monkeypatch)
    run = await world.start(1, bootstrap=True, cluster_id="second")
    await until(lambda: not run.driver.ready_missing())
    assert run.member.table.cluster_id == "second"


async def test_after_a_founding_that_was_cut_short_no_other_cluster_is_joined(
    world: DriverHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its table says that it alone is the cluster: the next start would make it a leader."""
    await half_founded(world, monkeypatch)
    run = await world.start(1, join=("127.0.0.1:1",))
    failure = await run.failed()
    assert isinstance(failure, TaskFailedError)
    assert isinstance(failure.__cause__, PartiError)
    assert "bootstrap was interrupted" in str(failure)
    assert run.storage.read_snapshot().index == 1


async def test_members_join_vote_and_share(world: DriverHarness) -> None:
    first = await world.found(2, 3)
    await until(lambda: len(first.member.replica.conf_state.voters) == 3)
    joiner = world.runs[MemberId(3)].driver
    assert joiner.membership.cluster_id == "c"
    assert joiner.address_of(ME) == "127.0.0.1:6001"
    assert joiner.address_of(MemberId(2)) == "127.0.0.1:6002"
    assert joiner.address_of(MemberId(9)) == ""
    await until(lambda: joiner.leader() == ME)


async def test_who_was_let_in_and_ended_before_it_knew_anybody_tells_its_new_address(
    world: DriverHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Nobody can reach it at the old one, and without a table it has nobody to speak to."""
    monkeypatch.setattr(rejoin, "ALONE_S", 0.01)
    founder = await world.found()
    await founder.driver.membership.admit(applicant(2))
    before = world.make(2)
    before.storage.set_identity(Identity("c", MemberId(2)))
    before.storage.close()
    await world.start(2, join=("127.0.0.1:6001",))
    await until(lambda: founder.driver.address_of(MemberId(2)) == "127.0.0.1:6002")


async def test_a_join_that_never_can_be_ends_the_process(
    world: DriverHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def wrong(*_: object) -> None:
        refuse(Reason.WRONG_CLUSTER, "this is cluster x")

    monkeypatch.setattr(join, "ask", wrong)
    run = await world.start(2, join=("127.0.0.1:1",))
    assert "this is cluster x" in str(await run.failed())
    assert run.driver.membership.cluster_id == ""
