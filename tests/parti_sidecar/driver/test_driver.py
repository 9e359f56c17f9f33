"""The driver: start-up, input from peers, and operations on the cluster."""

import asyncio
import re
from collections.abc import AsyncIterator
from typing import Any, cast

import msgspec.structs
import pytest
from msgspec.structs import replace

from parti_raft.codec import encode_message
from parti_raft.types import ConfState, LogIndex, MemberId, Message, MessageType, Snapshot, Term
from parti_shard.errors import Executed, MalformedFrameError, Reason
from parti_shard.ids import NO_MEMBER
from parti_shard.kv.access import KvAccess
from parti_shard.limits import PROTOCOL_VERSION, LeaseTimes
from parti_shard.state_machine.commands import Intent, SetIntent
from parti_shard.state_machine.policy import Policy
from parti_sidecar.membership import leader_transfer
from parti_sidecar.running import outcomes as outcomes_module
from parti_sidecar.running.peers import PeerHandshake
from tests.parti_sidecar.driver_harness import (
    DirectLinks,
    DriverHarness,
    applicant,
    drivers,
    refusal,
)
from tests.support.waiting import until

ME = MemberId(1)
TTL_MS = LeaseTimes().ttl_ms
SHORT_S = 0.2


@pytest.fixture
async def harness(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[DriverHarness]:
    async with drivers(monkeypatch) as found:
        yield found


# --- start-up


async def test_a_driver_without_bootstrap_or_join_reports_waiting(harness: DriverHarness) -> None:
    run = await harness.start(1)
    driver = run.driver
    assert driver.member is None
    assert "in no cluster yet" in driver.why_not_ready()[0]
    assert driver.cluster_page().state == "waiting"
    assert driver.reading() is None
    assert driver.leader() == NO_MEMBER
    driver.peer_frame(MemberId(2), [b"junk"], [])  # refused by the handshake; harmless anyway
    driver.settle()
    await driver.membership.hand_over_partitions()
    await driver.membership.leave()
    assert await refusal(driver.propose(SetIntent(ME, Intent.NONE))) == (
        Reason.NOT_READY,
        Executed.NO,
    )


async def test_a_bootstrapped_member_serves_and_resumes_after_a_restart(
    harness: DriverHarness,
) -> None:
    run = await harness.start(1, bootstrap=True, lease_ttl_ms=500)
    await until(lambda: not run.driver.why_not_ready())
    cluster_id, session = run.driver.membership.cluster_id, run.member.session.session
    assert len(cluster_id) == 16
    assert run.member.table.lease_ttl_ms == 500
    await harness.stop(1)
    again = await harness.start(1, bootstrap=True, lease_ttl_ms=900)
    await until(lambda: not again.driver.why_not_ready())
    assert again.driver.membership.cluster_id == cluster_id
    assert again.member.session.session > session
    assert again.member.table.lease_ttl_ms == 500


@pytest.mark.parametrize("joins", [False, True])
@pytest.mark.parametrize(
    ("lease_ms", "is_given", "warns"), [(2_000, True, 1), (2_000, False, 0), (500, True, 0)]
)
async def test_a_lease_setting_that_differs_from_the_clusters_gets_one_warning(
    harness, caplog, joins, lease_ms, is_given, warns
):
    await harness.found(lease_ttl_ms=500)
    settings = {"lease_ttl_ms": lease_ms, "given": {"lease_ttl_ms"} if is_given else set()}
    if joins:
        run = await harness.start(2, join=("127.0.0.1:6001",), **settings)
    else:
        await harness.stop(1)
        run = await harness.start(1, **settings)
    await until(lambda: not run.driver.why_not_ready())
    records = [each for each in caplog.records if "lease_ttl_ms" in each.getMessage()]
    assert [each.levelname for each in records] == ["WARNING"] * warns
    assert all(re.search("2000.*500", str(vars(each))) for each in records)


# --- input from peers


async def test_handshakes_are_checked(harness: DriverHarness) -> None:
    run = await harness.start(1)
    good = PeerHandshake(PROTOCOL_VERSION, "c", MemberId(2), ME, "127.0.0.1:6002", version="1.0")
    waiting = run.driver.check_handshake(good)
    assert waiting is not None
    assert waiting.reason is Reason.NOT_READY
    await run.driver.membership.bootstrap("c", 4, Policy(), TTL_MS)
    assert run.driver.check_handshake(good) is None
    for wrong, reason in (
        (replace(good, protocol_version=99), Reason.PROTOCOL_VERSION),
        (replace(good, cluster_id="d"), Reason.WRONG_CLUSTER),
        (replace(good, to_member=MemberId(3)), Reason.UNKNOWN_MEMBER),
    ):
        refused = run.driver.check_handshake(wrong)
        assert refused is not None
        assert refused.reason is reason
    run.driver.peer_heard(good)
    assert cast("DirectLinks", run.driver.links).heard_of == [2]
    assert run.driver.address_of(MemberId(2)) == "127.0.0.1:6002"
    run.driver.peer_heard(replace(good, from_address=""))
    assert run.driver.address_of(MemberId(2)) == "127.0.0.1:6002"


@pytest.mark.parametrize(
    ("message", "words"),
    [
        (b"junk", "not a Raft message"),
        (encode_message(Message(MessageType.VOTE, ME, MemberId(2), Term(9))), "VOTE"),
        (
            encode_message(Message(MessageType.SNAP, ME, MemberId(3), Term(9))),
            "wrong sender or recipient",
        ),
        (
            encode_message(Message(MessageType.SNAP, MemberId(3), MemberId(2))),
            "wrong sender or recipient",
        ),
    ],
)
async def test_a_snapshot_with_a_wrong_type_sender_or_recipient_is_refused(
    harness: DriverHarness, message: bytes, words: str
) -> None:
    run = await harness.found()
    term = run.member.replica.raw.term
    with pytest.raises(MalformedFrameError, match=words):
        run.driver.peer_snapshot(MemberId(2), message, b"data")
    assert run.member.replica.raw.term == term
    assert run.failure is None


async def test_a_malformed_frame_is_raised_but_a_bug_fails_the_process(
    harness: DriverHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    run = await harness.found()
    with pytest.raises(MalformedFrameError):
        run.driver.peer_frame(MemberId(2), [b"junk"], [])
    assert run.failure is None

    def bug(*_: object) -> None:
        raise AssertionError("a bug")

    monkeypatch.setattr(run.member, "receive", bug)
    run.driver.peer_frame(MemberId(2), [], [])
    assert str(await run.failed()) == "a bug"


async def test_an_undecodable_snapshot_fails_the_process(harness: DriverHarness) -> None:
    await harness.found()
    run = harness.make(2, join=("127.0.0.1:6001",))
    harness.cut = {run.driver.me}
    await run.driver.membership.start("127.0.0.1:6002")
    await until(lambda: run.driver.member is not None)
    snapshot = Snapshot(LogIndex(50), Term(5), ConfState(voters=(ME,), learners=(run.driver.me,)))
    message = Message(MessageType.SNAP, run.driver.me, ME, Term(5), snapshot=snapshot)
    run.driver.peer_snapshot(ME, encode_message(message), b"\x02 no table")
    assert isinstance(await run.failed(), MalformedFrameError)


# --- operations


async def test_a_command_is_committed_and_a_rejection_is_raised(harness: DriverHarness) -> None:
    run = await harness.found()
    assert await run.driver.propose(SetIntent(ME, Intent.CORDON)) == 0
    assert run.member.table.members[ME].intent is Intent.CORDON
    unknown = run.driver.propose(SetIntent(MemberId(7), Intent.CORDON))
    assert await refusal(unknown) == (Reason.CONFLICT, Executed.NO)


async def test_an_outcome_that_does_not_come_is_unknown(
    harness: DriverHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    run = await harness.found(2, 3)
    await harness.three_voters()
    monkeypatch.setattr(outcomes_module, "OUTCOME_TIMEOUT_S", SHORT_S)
    harness.cut = {MemberId(2), MemberId(3)}
    asked = run.driver.propose(SetIntent(ME, Intent.CORDON))
    assert await refusal(asked) == (Reason.DEADLINE_EXCEEDED, Executed.UNKNOWN)


async def test_only_the_leader_accepts_commands(harness: DriverHarness) -> None:
    await harness.found(2)
    other = harness.runs[MemberId(2)].driver
    no_leader = (Reason.NO_LEADER, Executed.NO)
    assert await refusal(other.propose(SetIntent(ME, Intent.NONE))) == no_leader
    assert await refusal(other.membership.admit(applicant(5))) == no_leader
    assert await refusal(other.membership.transfer_leader(NO_MEMBER)) == no_leader


async def test_admission_is_idempotent_and_refuses_other_clusters_and_protocols(
    harness: DriverHarness,
) -> None:
    run = await harness.found()
    admission = await run.driver.membership.admit(applicant(5, cluster_id=""))
    assert admission.cluster_id == "c"
    assert admission.peers[MemberId(5)] == "127.0.0.1:6005"
    assert admission.peers[ME] == "127.0.0.1:6001"
    index = run.member.replica.raw.last_index
    assert (await run.driver.membership.admit(applicant(5))).peers == admission.peers
    assert run.member.replica.raw.last_index == index
    assert (await refusal(run.driver.membership.admit(applicant(6, "d"))))[
        0
    ] is Reason.WRONG_CLUSTER
    assert (await refusal(run.driver.membership.admit(applicant(6, "c", 99))))[
        0
    ] is Reason.PROTOCOL_VERSION
    assert set(run.member.table.members) == {1, 5}


async def test_a_removed_member_is_not_readmitted_under_its_old_id(harness: DriverHarness) -> None:
    run = await harness.found()
    returning = msgspec.structs.replace(applicant(5), returning=True)
    assert await refusal(run.driver.membership.admit(returning)) == (
        Reason.UNKNOWN_MEMBER,
        Executed.NO,
    )
    assert set(run.member.table.members) == {1}


async def test_removal_is_confirmed_against_the_latest_table(
    harness: DriverHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A new leader may not have applied its predecessor's admission of the member yet."""
    run = await harness.found()
    await run.driver.membership.admit(applicant(5))
    members, read = run.member.table.members, KvAccess.read
    record = members.pop(MemberId(5))

    def catch_up(*details: Any) -> None:
        members[MemberId(5)] = record
        read(*details)

    monkeypatch.setattr(KvAccess, "read", catch_up)
    returning = msgspec.structs.replace(applicant(5), address="127.0.0.1:7005", returning=True)
    admission = await run.driver.membership.admit(returning)
    assert admission.peers[MemberId(5)] == "127.0.0.1:7005"


async def test_a_new_member_replaces_one_of_the_same_name_only_if_that_has_no_session(
    harness: DriverHarness,
) -> None:
    run = await harness.found()
    await until(lambda: bool(run.member.session.session))
    alive = msgspec.structs.replace(applicant(5), name=run.member.table.members[ME].name)
    assert await refusal(run.driver.membership.admit(alive)) == (Reason.CONFLICT, Executed.NO)
    await run.driver.membership.admit(applicant(5))
    gone = msgspec.structs.replace(applicant(6), name=run.member.table.members[MemberId(5)].name)
    await run.driver.membership.admit(gone)
    await until(lambda: set(run.member.table.members) == {1, 6})


async def test_leadership_is_handed_over_when_asked(
    harness: DriverHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    run = await harness.found(2, 3)
    await harness.three_voters()
    assert await run.driver.membership.transfer_leader(MemberId(3)) == 3
    third = harness.runs[MemberId(3)].driver
    await until(lambda: third.member is not None and third.member.is_leader)
    monkeypatch.setattr(leader_transfer, "OUTCOME_TIMEOUT_S", SHORT_S)
    unknown = (Reason.DEADLINE_EXCEEDED, Executed.UNKNOWN)
    harness.cut = {MemberId(3)}
    assert await refusal(third.membership.transfer_leader(ME)) == unknown


async def test_a_failed_leadership_transfer_is_retried(
    harness: DriverHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    run = await harness.found(2, 3)
    await harness.three_voters()
    offers: list[MemberId] = []
    transfer = run.member.transfer_leader

    def offer(to: MemberId) -> None:
        if offers:
            harness.cut.clear()
        offers.append(to)
        transfer(to)

    monkeypatch.setattr(run.member, "transfer_leader", offer)
    harness.cut = {MemberId(3)}
    assert await run.driver.membership.transfer_leader(MemberId(3)) == 3
    assert len(offers) > 1


async def test_leadership_goes_only_to_voters_and_a_transfer_to_the_leader_succeeds(
    harness: DriverHarness,
) -> None:
    run = await harness.found(2)
    conflict = (Reason.CONFLICT, Executed.NO)
    async with asyncio.timeout(5):
        assert (
            await refusal(run.driver.membership.transfer_leader(MemberId(2))) == conflict
        )  # a learner
        assert await refusal(run.driver.membership.transfer_leader(NO_MEMBER)) == conflict
        assert await run.driver.membership.transfer_leader(ME) == ME


async def test_table_watchers_are_called_until_they_unsubscribe(harness: DriverHarness) -> None:
    run = await harness.start(1)
    heard: list[int] = []
    leave = run.driver.on_table_changed(lambda partitions: heard.append(len(partitions)))
    await run.driver.membership.bootstrap("c", 4, Policy(), TTL_MS)
    await until(lambda: heard)
    assert heard[0] == 4
    leave()
    heard.clear()
    await until(lambda: not run.driver.why_not_ready())
    await run.driver.propose(SetIntent(ME, Intent.DRAIN))
    assert not heard
