"""The driver: how a member leaves, and how it fails."""

import asyncio
import threading
from collections.abc import AsyncIterator
from typing import cast

import pytest

from parti_raft.types import MemberId
from parti_shard.ids import NO_MEMBER, NO_SESSION, WorkerId
from parti_shard.limits import LeaseTimes
from parti_shard.state_machine.commands import Cause, Intent, SetIntent
from parti_sidecar.driver.driver import Driver
from parti_sidecar.membership import drain, leader_transfer
from parti_sidecar.membership.removal import RemovedError
from parti_sidecar.storage.base import WriteFailed
from tests.parti_sidecar.driver_harness import DirectLinks, DriverHarness, drivers
from tests.support.waiting import until

ME = MemberId(1)
TTL_MS = LeaseTimes().ttl_ms
SHORT_S = 0.2


@pytest.fixture
async def harness(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[DriverHarness]:
    async with drivers(monkeypatch) as found:
        yield found


async def test_a_drained_member_hands_over_leadership_and_closes_its_session(
    harness: DriverHarness,
) -> None:
    run = await harness.found(2, 3)
    await harness.three_voters()
    for each in harness.runs.values():
        each.member.router.attach_worker(WorkerId(1), "w", 10, 10, each.driver.now_ms())
    await until(lambda: run.member.owns_anything)
    session = run.member.session.session
    async with asyncio.timeout(5):
        await run.driver.membership.leave()
    assert run.driver.leader() in (2, 3)
    assert run.member.session.is_closed
    assert "draining" in run.driver.why_not_ready()
    successor = harness.runs[run.driver.leader()].member
    # A majority without the leader's own disk commits, so it may apply after its followers.
    await until(lambda: session not in successor.table.sessions)
    causes = {change.cause for kept in successor.table.history for change in kept}
    assert Cause.DRAIN in causes
    assert Cause.CLOSED not in causes  # nothing was left when the session was closed


async def test_the_only_voter_gives_its_vote_to_a_learner(harness: DriverHarness) -> None:
    run = await harness.found(2)
    assert run.member.replica.conf_state.voters == (ME,)
    async with asyncio.timeout(5):
        await run.driver.membership.leave()
    assert not run.member.is_leader
    assert ME not in run.member.voters
    assert run.member.table.members[ME].session == NO_SESSION


async def test_a_drain_finishes_when_the_leadership_transfer_fails(
    harness: DriverHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    run = await harness.found(2, 3)
    await harness.three_voters()
    monkeypatch.setattr(leader_transfer, "OUTCOME_TIMEOUT_S", SHORT_S)
    monkeypatch.setattr(run.member, "transfer_leader", lambda _to: None)
    async with asyncio.timeout(5):
        await run.driver.membership.leave()
    assert run.member.is_leader
    assert run.member.session.is_closed


async def test_the_last_member_of_a_stopping_cluster_gives_up_its_drain(
    harness: DriverHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It gives up only after its lease has expired and an election could have finished."""
    monkeypatch.setattr(drain, "STRANDED_MS", 600)
    run = await harness.found(2, 3)
    await harness.three_voters()
    for each in harness.runs.values():
        each.member.router.attach_worker(WorkerId(1), "w", 10, 10, each.driver.now_ms())
    await until(lambda: run.member.owns_anything)
    for other in (2, 3):
        await harness.stop(other)
    began_ms = run.driver.now_ms()
    lease_ms = run.member.lease_remaining_ms(began_ms)
    assert lease_ms > 0
    async with asyncio.timeout(10):
        left = await run.driver.membership.prepare_to_stop()
        assert run.driver.now_ms() - began_ms >= lease_ms + 600
        assert "partitions" in left
        assert await run.driver.membership.leave() == left
    assert run.driver.leader() == NO_MEMBER


async def test_prepare_to_stop_hands_over_everything_and_keeps_the_session(
    harness: DriverHarness,
) -> None:
    run = await harness.found(2, 3)
    await harness.three_voters()
    for each in harness.runs.values():
        each.member.router.attach_worker(WorkerId(1), "w", 10, 10, each.driver.now_ms())
    await until(lambda: run.member.owns_anything)
    assert not run.member.drained
    session = run.member.session.session
    async with asyncio.timeout(5):
        await asyncio.gather(
            run.driver.membership.prepare_to_stop(), run.driver.membership.prepare_to_stop()
        )
    assert run.member.drained
    assert run.driver.leader() in (2, 3)
    assert (run.driver.membership.state, run.driver.why_not_ready()) == ("draining", ("draining",))
    async with asyncio.timeout(1):
        await run.driver.membership.prepare_to_stop()
    applied = run.member.table.applied_index
    await until(lambda: run.member.table.applied_index > applied or run.member.session.session)
    assert run.member.session.session == session
    assert run.member.lease_remaining_ms(run.driver.now_ms()) > 0
    async with asyncio.timeout(1):
        await run.driver.membership.leave()
    assert run.member.session.is_closed


async def test_prepare_to_stop_continues_after_its_caller_is_cancelled(
    harness: DriverHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    run = await harness.found(2, 3)
    await harness.three_voters()
    monkeypatch.setattr(leader_transfer, "OUTCOME_TIMEOUT_S", SHORT_S)
    monkeypatch.setattr(drain, "HAND_OVER_AGAIN_S", 0.01)
    transfer = run.member.transfer_leader
    monkeypatch.setattr(run.member, "transfer_leader", lambda _to: None)
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(3 * SHORT_S):
            await run.driver.membership.prepare_to_stop()
    assert drain.remaining(run.member) == "it leads"
    monkeypatch.setattr(run.member, "transfer_leader", transfer)
    await until(lambda: run.member.drained)


async def test_prepare_to_stop_returns_at_once_without_other_members(
    harness: DriverHarness,
) -> None:
    waiting = await harness.start(9)
    await waiting.driver.membership.prepare_to_stop()
    run = await harness.found()
    run.member.router.attach_worker(WorkerId(1), "w", 10, 10, run.driver.now_ms())
    await until(lambda: run.member.owns_anything)
    async with asyncio.timeout(5):
        await run.driver.membership.prepare_to_stop()
    assert run.member.is_leader
    assert run.member.drained


async def test_a_failing_disk_ends_the_process_with_the_reason(harness: DriverHarness) -> None:
    run = await harness.found()
    harness.disks[ME].fail_sync = WriteFailed("input/output error")
    asked = asyncio.ensure_future(run.driver.propose(SetIntent(ME, Intent.CORDON)))
    assert "input/output error" in str(await run.failed())
    asked.cancel()
    index = run.member.replica.applied_index
    run.driver.settle()
    await asyncio.sleep(0)
    assert run.member.replica.applied_index == index
    assert run.member.table.members[ME].intent is Intent.NONE


@pytest.mark.slow
async def test_a_removed_member_ends_and_the_others_forget_it(harness: DriverHarness) -> None:
    run = await harness.found(2)
    second = harness.runs[MemberId(2)]
    await run.driver.propose(SetIntent(MemberId(2), Intent.REMOVE))
    failure = await second.failed()
    assert isinstance(failure, RemovedError)
    assert "empty the data directory" in str(failure)
    await until(lambda: MemberId(2) not in run.member.table.members)
    assert cast("DirectLinks", run.driver.links).forgotten == [2]
    assert run.failure is None


async def test_after_the_stop_nothing_is_sent_and_links_end_last(harness: DriverHarness) -> None:
    run = await harness.found(2)
    links = cast("DirectLinks", run.driver.links)
    await run.driver.stop()
    assert links.closed
    assert run.driver.links is None
    run.driver.settle()
    run.driver.snapshot_sent(MemberId(2), ok=True)
    run.driver.peer_unreachable(MemberId(2))
    run.driver.peer_frame(MemberId(2), [b"junk"], [])  # too late to matter
    for _ in range(5):
        await asyncio.sleep(0)  # `DirectLinks.send` would fail its assertion
    assert run.failure is None


async def test_ids_of_streams_and_workers_are_never_used_twice(harness: DriverHarness) -> None:
    driver: Driver = (await harness.start(1)).driver
    assert [driver.new_stream_id() for _ in range(3)] == [1, 2, 3]
    assert [driver.new_worker_id() for _ in range(3)] == [1, 2, 3]


async def test_a_disk_that_hangs_at_the_end_leaves_the_loop_free(
    harness: DriverHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The loop must still handle a second signal."""
    run, go = await harness.found(), threading.Event()
    close = run.storage.close
    monkeypatch.setattr(run.storage, "close", lambda: (go.wait(10), close()))
    stopping = asyncio.create_task(run.driver.stop())
    await until(lambda: run.driver.links is None)
    assert not stopping.done()
    go.set()
    await stopping


@pytest.mark.parametrize("is_stopping", [False, True])
async def test_a_begun_drain_can_be_cancelled_until_the_member_is_told_to_stop(
    harness: DriverHarness, *, is_stopping: bool
) -> None:
    run = await harness.found(2)
    membership = run.driver.membership
    for each in harness.runs.values():
        each.member.router.attach_worker(WorkerId(1), "w", 10, 10, each.driver.now_ms())
    await until(lambda: run.member.owns_anything)
    assert run.member.router.partitions_starting() > 0, "this worker accepts nothing"
    membership.begin_drain()
    async with asyncio.timeout(20):
        await (membership.prepare_to_stop() if is_stopping else membership.drain_ended())
    assert not run.member.owns_anything
    membership.cancel_drain()
    assert run.member.draining == is_stopping
    if not is_stopping:
        run.member.router.detach_worker(WorkerId(1), run.driver.now_ms())
        assert run.driver.why_not_ready() == ()
