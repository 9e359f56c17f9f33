"""How a member enters its cluster: by bootstrap or by join."""

import asyncio
from collections.abc import AsyncIterator

import pytest
from msgspec.structs import replace

from parti_raft.types import MemberId
from parti_shard.errors import Executed, Failure, PartiError, Reason, refuse
from parti_shard.limits import LeaseTimes
from parti_shard.state_machine.policy import Policy
from parti_sidecar.membership import join, rejoin
from parti_sidecar.membership.resolver import Resolver
from parti_sidecar.process.supervisor import TaskFailedError
from parti_sidecar.running.sidecar import Admission
from parti_sidecar.storage.base import Identity, WriteFailed
from tests.parti_sidecar.driver_harness import (
    DriverHarness,
    applicant,
    applicant_of,
    drivers,
    refusal,
)
from tests.support.memory_storage import MemoryStorage
from tests.support.waiting import until

ME = MemberId(1)
TTL_MS = LeaseTimes().ttl_ms
SHORT_S = 0.2


@pytest.fixture
async def harness(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[DriverHarness]:
    async with drivers(monkeypatch) as found:
        yield found


@pytest.mark.parametrize(("asked_ms", "ttl_ms"), [(0, 700), (900, 900)])
async def test_a_bootstrap_call_without_a_lease_uses_the_setting(harness, asked_ms, ttl_ms) -> None:
    run = await harness.start(1, lease_ttl_ms=700)
    await run.driver.membership.bootstrap("c", 4, None, asked_ms)
    assert run.member.table.lease_ttl_ms == ttl_ms


async def test_bootstrap_is_idempotent(harness: DriverHarness) -> None:
    run = await harness.start(1)
    bootstrap = run.driver.membership.bootstrap
    assert await bootstrap("c", 4, Policy(), TTL_MS) == "c"
    member = run.member
    assert await bootstrap("c", 4, Policy(), TTL_MS) == "c"
    assert run.member is member
    assert await refusal(bootstrap("d", 4, Policy(), TTL_MS)) == (Reason.CONFLICT, Executed.NO)
    with pytest.raises(PartiError, match="has 4 partitions for good, not 8") as refused:
        await bootstrap("c", 8, Policy(), TTL_MS)
    assert refused.value.failure.reason is Reason.CONFLICT


async def test_bootstrap_is_refused_against_the_settings(harness: DriverHarness) -> None:
    named = await harness.start(1, cluster_id="mine")
    assert (await refusal(named.driver.membership.bootstrap("c", 4, Policy(), TTL_MS)))[0] is (
        Reason.WRONG_CLUSTER
    )
    assert named.driver.membership.cluster_id == ""


async def test_a_joining_member_can_be_asked_to_bootstrap(harness: DriverHarness) -> None:
    run = await harness.start(2, join=("127.0.0.1:1",))
    assert await run.driver.membership.bootstrap("c", 4, Policy(), TTL_MS) == "c"
    assert await run.driver.membership.bootstrap("c", 4, Policy(), TTL_MS) == "c"
    await until(lambda: not run.driver.why_not_ready())


async def test_a_joining_member_does_not_bootstrap_beside_a_cluster(
    harness: DriverHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    answers = [Failure(Reason.NO_LEADER, Executed.NO, "no leader now")]

    async def ask(_address: str, _request: object, *_options: object) -> None:
        raise PartiError(answers[-1])

    monkeypatch.setattr(join, "ask", ask)
    run = await harness.start(2, join=("127.0.0.1:1",))
    assert (await refusal(run.driver.membership.bootstrap("c", 4, Policy(), TTL_MS)))[
        0
    ] is Reason.CONFLICT
    assert run.driver.membership.cluster_id == ""
    answers.append(Failure(Reason.NOT_READY, Executed.NO, "not part of a cluster"))
    assert await run.driver.membership.bootstrap("c", 4, Policy(), TTL_MS) == "c"


async def test_a_member_admitted_during_a_bootstrap_call_stays_a_joiner(
    harness: DriverHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The leader has committed the admission; a bootstrap would create a second cluster."""
    asked, answer = asyncio.Event(), asyncio.Event()

    async def ask(_address: str, _request: object, *_options: object) -> Admission:
        asked.set()
        await answer.wait()
        return Admission("c", {ME: "127.0.0.1:6001"})

    monkeypatch.setattr(join, "ask", ask)
    run = await harness.start(2, join=("127.0.0.1:1",))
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


async def test_two_concurrent_bootstraps_do_not_create_two_clusters(
    harness: DriverHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def ask(address: str, request: object, *_options: object) -> Admission:
        try:
            return await harness.running[MemberId(int(address[-1]))].membership.admit(
                applicant_of(request)
            )
        finally:
            await asyncio.sleep(0.01)  # the reply's latency

    monkeypatch.setattr(join, "ask", ask)
    one = await harness.start(1, join=("127.0.0.1:6002",))
    two = await harness.start(2, join=("127.0.0.1:6001",))
    founding = [run.driver.membership.bootstrap("c", 4, Policy(), TTL_MS) for run in (one, two)]
    ends = await asyncio.gather(*founding, return_exceptions=True)
    assert ends.count("c") < 2
    assert any(isinstance(end, PartiError) for end in ends)
    if "c" not in ends:  # both were refused, so a retry succeeds
        assert await one.driver.membership.bootstrap("c", 4, Policy(), TTL_MS) == "c"


async def test_a_member_that_reaches_itself_under_another_name_can_bootstrap(
    harness: DriverHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def ask(_address: str, request: object, *_options: object) -> Admission:
        return await harness.running[ME].membership.admit(applicant_of(request))

    monkeypatch.setattr(join, "ask", ask)
    run = await harness.start(1, join=("127.0.0.2:6001",))
    assert await run.driver.membership.bootstrap("c", 4, Policy(), TTL_MS) == "c"


class DiesNamed(MemoryStorage):
    """Simulates a power cut while the cluster id is stored."""

    def set_identity(self, identity: Identity) -> None:
        raise WriteFailed("the power failed")


async def half_founded(harness: DriverHarness, monkeypatch: pytest.MonkeyPatch) -> None:
    run = harness.make(1, bootstrap=True)
    monkeypatch.setattr(run.storage, "__class__", DiesNamed)
    with pytest.raises(WriteFailed):
        await run.driver.membership.start("127.0.0.1:6001")
    del harness.runs[ME], harness.running[ME]
    harness.disks[ME].crash()


async def test_a_disk_failure_during_bootstrap_fails_the_process(
    harness: DriverHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The member has stopped joining, so it would otherwise wait forever."""
    run = await harness.start(2, join=("127.0.0.1:1",))
    monkeypatch.setattr(run.storage, "__class__", DiesNamed)
    with pytest.raises(WriteFailed):
        await run.driver.membership.bootstrap("c", 4, Policy(), TTL_MS)
    assert isinstance(run.failure, WriteFailed)


async def test_an_interrupted_bootstrap_can_be_repeated(
    harness: DriverHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    await half_founded(harness, monkeypatch)
    run = await harness.start(1, bootstrap=True, cluster_id="second")
    await until(lambda: not run.driver.why_not_ready())
    assert run.member.table.cluster_id == "second"


async def test_no_other_cluster_is_joined_after_an_interrupted_bootstrap(
    harness: DriverHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its table says that it alone is the cluster: the next start would make it a leader."""
    await half_founded(harness, monkeypatch)
    run = await harness.start(1, join=("127.0.0.1:1",))
    failure = await run.failed()
    assert isinstance(failure, TaskFailedError)
    assert isinstance(failure.__cause__, PartiError)
    assert "bootstrap was interrupted" in str(failure)
    assert run.storage.read_snapshot().index == 1


async def test_members_join_vote_and_share(harness: DriverHarness) -> None:
    await harness.found(2, 3)
    await harness.three_voters()
    joiner = harness.runs[MemberId(3)].driver
    assert joiner.membership.cluster_id == "c"
    assert joiner.address_of(ME) == "127.0.0.1:6001"
    assert joiner.address_of(MemberId(2)) == "127.0.0.1:6002"
    assert joiner.address_of(MemberId(9)) == ""
    await until(lambda: joiner.leader() == ME)


async def test_a_member_that_restarts_before_it_has_a_table_announces_its_new_address(
    harness: DriverHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its old address is dead, and without a table it knows no peers."""
    monkeypatch.setattr(rejoin, "ALONE_S", 0.01)
    founder = await harness.found()
    await founder.driver.membership.admit(applicant(2))
    before = harness.make(2)
    before.storage.set_identity(Identity("c", MemberId(2)))
    before.storage.close()
    await harness.start(2, join=("127.0.0.1:6001",))
    await until(lambda: founder.driver.address_of(MemberId(2)) == "127.0.0.1:6002")


async def test_a_permanently_refused_join_fails_the_process(
    harness: DriverHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def wrong(*_: object) -> None:
        refuse(Reason.WRONG_CLUSTER, "this is cluster x")

    monkeypatch.setattr(join, "ask", wrong)
    run = await harness.start(2, join=("127.0.0.1:1",))
    assert "this is cluster x" in str(await run.failed())
    assert run.driver.membership.cluster_id == ""


@pytest.mark.parametrize(("advertised", "own_ip"), [("one:6001", "10.0.0.1"), ("10.0.0.1:1", "")])
async def test_a_leader_with_a_name_learns_its_ip_address_from_the_route_to_an_applicant(
    harness, monkeypatch, advertised, own_ip
):
    monkeypatch.setattr(Resolver, "source_ip", lambda _, ip: {"10.0.0.2": "10.0.0.1"}.get(ip, ""))
    driver = (await harness.start(1, bootstrap=True)).driver
    await until(lambda: not driver.why_not_ready())
    driver.membership._advertised = advertised
    for number in (2, 3):
        await driver.membership.admit(
            replace(applicant(number), cluster_id="", ip=f"10.0.0.{number}")
        )
        assert driver.locator.own_ip == own_ip
