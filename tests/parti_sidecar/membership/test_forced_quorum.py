"""Forcing a new quorum: which data survives, which members are fenced, and crashes on the way."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from parti_kv.commands import Op
from parti_shard.errors import PartiError, Reason
from parti_shard.ids import NO_MEMBER, NO_SESSION, LogIndex, MemberId, WorkerId
from parti_shard.state_machine.command_codec import encode_batch
from parti_shard.state_machine.commands import Intent, SetIntent
from parti_shard.state_machine.forced_quorum import EPOCHS_SKIPPED
from parti_sidecar.kv_api.calls import KvCalls, Once, Write
from parti_sidecar.membership import forced_quorum
from parti_sidecar.membership.forced_quorum import (
    NewQuorumOrderedError,
    Order,
    OrderRefusedError,
    execute_order,
    next_order,
    read_order,
    remove_order,
    write_order,
)
from parti_sidecar.membership.removal import RemovedError
from parti_sidecar.peer_api.handshake import LocalPeer, handshake_failure
from parti_sidecar.running.peers import PeerHandshake
from parti_sidecar.storage.base import Identity, WriteFailed
from tests.parti_sidecar.driver_harness import DriverHarness, Run, drivers
from tests.support.memory_storage import MemoryDisk, MemoryStorage
from tests.support.waiting import until

ONE, TWO, THREE = MemberId(1), MemberId(2), MemberId(3)
FIRST = Order("c", 1)


@pytest.fixture
async def harness(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[DriverHarness]:
    async with drivers(monkeypatch) as found:
        yield found


async def three_voters(harness: DriverHarness) -> Run:
    run = await harness.found(2, 3)
    await harness.three_voters()
    for each in harness.runs.values():
        each.member.router.attach_worker(WorkerId(1), "w", 10, 10, each.driver.now_ms())
    await until(lambda: all(each.member.owns_anything for each in harness.runs.values()))
    return run


def force(harness: DriverHarness, member: MemberId = ONE, order: Order = FIRST) -> None:
    storage = MemoryStorage(harness.disks[member], member)
    try:
        execute_order(storage, storage.load(), order)
    finally:
        storage.close()


async def begin_again(harness: DriverHarness, member: int = 1) -> Run:
    run = await harness.start(member)
    await until(lambda: run.member.is_leader and not run.driver.why_not_ready())
    run.member.router.attach_worker(WorkerId(1), "w", 10, 10, run.driver.now_ms())
    return run


# --- the survivor


@pytest.mark.slow
async def test_the_survivor_continues_alone_with_everything_that_was_committed(
    harness: DriverHarness,
) -> None:
    run = await three_voters(harness)
    await run.driver.propose(SetIntent(TWO, Intent.CORDON))
    before = run.member.table
    term, epochs, sessions = run.member.replica.raw.term, list(before.epoch), set(before.sessions)
    await harness.stop_all()
    force(harness)
    began_ms = run.driver.now_ms()
    run = await harness.start(1)
    table = run.member.table
    await until(lambda: run.member.is_leader)
    run.member.router.attach_worker(WorkerId(1), "w", 10, 10, run.driver.now_ms())
    assert run.member.replica.conf_state.voters == (ONE,)
    assert run.member.replica.raw.term > term
    assert table.members[TWO].intent is Intent.CORDON
    assert run.driver.membership.incarnation == 1
    # All sessions end by their lease, like those of any dead member.
    await until(lambda: not sessions <= set(table.sessions))
    assert run.driver.now_ms() - began_ms >= table.lease_ttl_ms
    await until(lambda: set(table.sessions.values()) == {ONE})
    await until(lambda: set(table.members) == {ONE})
    await until(lambda: set(table.owner) == {ONE})
    skipped = [after - epoch for after, epoch in zip(table.epoch, epochs, strict=True)]
    assert min(skipped) > EPOCHS_SKIPPED  # the lost quorum may have granted the next ones


async def test_no_session_id_or_lock_token_of_the_lost_quorum_is_given_out_again(
    harness: DriverHarness,
) -> None:
    async def session_and_token(run: Run) -> tuple[int, int]:
        calls = KvCalls(run.driver)
        session = await calls.open_session(7, 60_000, 0)
        return session, (await calls.write(Write(Op.ACQUIRE, b"l"), 0, Once(session, 1))).revision

    run = await three_voters(harness)
    lagging = next(each for each in harness.runs if each != run.driver.me)
    harness.cut = {lagging}
    lost_session, lost_token = await session_and_token(run)
    await harness.stop_all()
    harness.cut = set()
    force(harness, lagging)
    session, token = await session_and_token(await begin_again(harness, lagging))
    assert session > lost_session
    assert token > lost_token


def is_in_tail(run: Run, intent: SetIntent) -> bool:
    """Return whether the intent is in the uncommitted tail, which has other proposals too."""
    log = run.member.replica.raw._core.log
    words = encode_batch(0, [intent], 1)[-10:]  # kind, member, intent
    return any(
        words in entry.data for entry in log.entries_from(LogIndex(log.committed + 1), 1 << 20)
    )


async def test_the_uncommitted_tail_of_the_survivors_log_is_kept(harness: DriverHarness) -> None:
    run = await three_voters(harness)
    harness.cut = {TWO, THREE}
    drain = SetIntent(TWO, Intent.DRAIN)
    asked = asyncio.ensure_future(run.driver.propose(drain))
    await until(lambda: is_in_tail(run, drain))
    await harness.stop_all()
    asked.cancel()
    force(harness)
    run = await begin_again(harness)
    assert run.member.table.members[TWO].intent is Intent.DRAIN


async def test_a_learner_may_be_the_survivor(harness: DriverHarness) -> None:
    run = await harness.found(2)
    assert run.member.replica.conf_state.learners == (TWO,)
    await harness.stop_all()
    force(harness, TWO)
    run = await begin_again(harness, 2)
    await until(lambda: set(run.member.table.members) == {TWO})


@pytest.mark.slow
async def test_new_members_of_the_new_incarnation_vote_again(harness: DriverHarness) -> None:
    await three_voters(harness)
    await harness.stop_all()
    force(harness)
    run = await begin_again(harness)
    await until(lambda: set(run.member.table.members) == {ONE})
    for member in (4, 5):
        await harness.start(member, join=("127.0.0.1:6001",))
        joiner = harness.runs[MemberId(member)].driver
        await until(lambda: not joiner.why_not_ready())  # noqa: B023
        assert joiner.membership.incarnation == 1
    await harness.three_voters()
    await harness.stop(4)
    again = await harness.start(4)
    assert again.driver.membership.incarnation == 1


class DiesWriting(MemoryStorage):
    """The power fails when the survivor's state is written."""

    def write(self, batch: object) -> None:
        raise WriteFailed("the power failed")


async def test_a_crash_half_way_leaves_the_member_in_the_new_incarnation(
    harness: DriverHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    await three_voters(harness)
    await harness.stop_all()
    storage = MemoryStorage(harness.disks[ONE], ONE)
    stored = storage.load()
    monkeypatch.setattr(storage, "__class__", DiesWriting)
    with pytest.raises(WriteFailed):
        execute_order(storage, stored, FIRST)
    harness.disks[ONE].crash()
    storage = MemoryStorage(harness.disks[ONE], ONE)
    stored = storage.load()
    assert stored.identity == Identity("c", ONE, incarnation=1)
    execute_order(storage, stored, FIRST)
    storage.close()
    run = await begin_again(harness)
    assert (run.driver.membership.incarnation, run.member.replica.conf_state.voters) == (1, (ONE,))


async def test_a_stale_order_does_nothing(harness: DriverHarness) -> None:
    await harness.found()
    await harness.stop_all()
    force(harness, order=Order("c", 2))
    storage = MemoryStorage(harness.disks[ONE], ONE)
    before = storage.load()
    execute_order(storage, before, FIRST)
    storage.close()
    assert MemoryStorage(harness.disks[ONE], ONE).load() == before


# --- validation of orders


@pytest.mark.parametrize(
    ("identity", "why"),
    [
        (Identity("", ONE), "no cluster state"),
        (Identity("d", ONE), "a member of d, not of c"),
        (Identity("c", ONE, removed=True), "was removed"),
    ],
)
def test_an_order_for_an_unsuitable_member_is_refused_with_the_reason(
    identity: Identity, why: str
) -> None:
    with pytest.raises(OrderRefusedError, match=why):
        next_order(identity, "c")
    assert next_order(Identity("c", ONE, incarnation=4), "c") == Order("c", 5)


def test_a_member_without_cluster_state_cannot_be_the_survivor() -> None:
    storage = MemoryStorage(MemoryDisk(), ONE)
    stored = storage.load()
    named = Identity("c", ONE)
    storage.set_identity(named)
    with pytest.raises(OrderRefusedError, match="not in its cluster"):
        execute_order(storage, replace(stored, identity=named), FIRST)
    with pytest.raises(OrderRefusedError, match="for another member"):
        execute_order(storage, stored, FIRST)
    assert storage.load().identity == named
    storage.close()


def test_an_order_survives_until_it_is_removed(tmp_path: Path) -> None:
    assert read_order(tmp_path) is None
    write_order(tmp_path, FIRST)
    assert read_order(tmp_path) == FIRST
    write_order(tmp_path, Order("c", 2))
    assert read_order(tmp_path) == Order("c", 2)
    remove_order(tmp_path)
    remove_order(tmp_path)
    assert read_order(tmp_path) is None
    assert list(tmp_path.iterdir()) == []


async def test_a_running_member_obeys_only_when_its_quorum_is_lost(
    harness: DriverHarness, tmp_path: Path
) -> None:
    await harness.found()
    for member in (2, 3):
        await harness.start(member, join=("127.0.0.1:6001",), data_dir=tmp_path)
    await harness.three_voters()
    survivor = harness.runs[TWO]
    await until(lambda: not survivor.driver.why_not_ready())
    for cluster_id, incarnation, reason in (
        ("d", 0, Reason.WRONG_CLUSTER),
        ("c", 1, Reason.CONFLICT),
        ("c", 0, Reason.CONFLICT),  # there is a leader
    ):
        with pytest.raises(PartiError) as caught:
            survivor.driver.membership.force_new_quorum(cluster_id, incarnation)
        assert caught.value.failure.reason is reason
    await harness.stop(1)
    await harness.stop(3)
    await until(lambda: not forced_quorum.quorum_seen(survivor.member, survivor.driver.now_ms()))
    survivor.driver.membership.force_new_quorum("c", 0)
    assert isinstance(await survivor.failed(), NewQuorumOrderedError)
    assert read_order(tmp_path) == FIRST


async def test_a_member_without_a_cluster_has_no_quorum_to_lose(harness: DriverHarness) -> None:
    run = await harness.start(1)
    with pytest.raises(PartiError) as caught:
        run.driver.membership.force_new_quorum("c", 0)
    assert caught.value.failure.reason is Reason.NOT_READY


# --- fencing of old members


def handshake_with(**changes: object) -> PeerHandshake:
    return replace(PeerHandshake(1, "c", TWO, ONE, "", incarnation=2), **changes)


@pytest.mark.parametrize(
    ("handshake", "reason"),
    [
        (handshake_with(), None),
        (handshake_with(incarnation=1), Reason.LEFT_BEHIND),
        (handshake_with(incarnation=0), Reason.LEFT_BEHIND),
        (handshake_with(incarnation=3), Reason.WRONG_CLUSTER),
        (handshake_with(cluster_id="d", incarnation=1), Reason.WRONG_CLUSTER),
        (handshake_with(to_member=THREE), Reason.UNKNOWN_MEMBER),
        (handshake_with(protocol_version=9), Reason.PROTOCOL_VERSION),
    ],
)
def test_members_of_different_incarnations_refuse_each_other(
    handshake: PeerHandshake, reason: Reason | None
) -> None:
    failure = handshake_failure(handshake, LocalPeer("c", ONE, "here", incarnation=2))
    assert (failure.reason if failure is not None else None) is reason


async def test_a_member_that_was_left_behind_exits_only_when_its_quorum_is_lost(
    harness: DriverHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    await three_voters(harness)
    run = harness.runs[TWO]
    monkeypatch.setattr(forced_quorum, "LOST_AFTER_MS", 0)
    run.driver.membership.left_behind("three")
    assert run.failure is None
    await harness.stop(1)
    await harness.stop(3)
    await until(lambda: not forced_quorum.quorum_seen(run.member, run.driver.now_ms()))
    monkeypatch.setattr(forced_quorum, "LOST_AFTER_MS", 3_600_000)
    run.driver.membership.left_behind("three")
    assert run.failure is None
    monkeypatch.setattr(forced_quorum, "LOST_AFTER_MS", 0)
    run.driver.membership.left_behind("three")
    assert isinstance(await run.failed(), RemovedError)
    assert run.member.replica.leader == NO_MEMBER
    assert run.member.session.session != NO_SESSION
