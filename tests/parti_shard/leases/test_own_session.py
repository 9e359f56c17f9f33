"""A member's own session: which frames it sends to the leader, when, and how it retries."""

from dataclasses import dataclass, field

import pytest

from parti_shard.ids import NO_MEMBER, NO_SESSION, Epoch, LogIndex, MemberId, PartitionId, SessionId
from parti_shard.leases.lease import keeper_term_ms
from parti_shard.leases.own_session import REFUSED_AGAIN_MS, REQUEST_AGAIN_MS, OwnSession
from parti_shard.leases.profile import Profile
from parti_shard.protocol.member_frames import Propose, Renew, RenewAck, RenewRefusal, RenewRefused
from parti_shard.state_machine.command_codec import decode_batch
from parti_shard.state_machine.commands import (
    Cause,
    CloseSession,
    Command,
    ExpireSession,
    Grant,
    Intent,
    NewMember,
    OpenSession,
    Outcome,
    Rejection,
    Release,
    Revoke,
    SetIntent,
)
from parti_shard.state_machine.policy import Policy
from parti_shard.state_machine.table import Table

ME, OTHER = MemberId(1), MemberId(2)
P0, P1 = PartitionId(0), PartitionId(1)
NONCE = 40
RENEW_EVERY_MS = 400


@dataclass
class Bench:
    """A session that follows a table which the test drives."""

    table: Table = field(
        default_factory=lambda: Table.initial("c", 4, Policy(), NewMember(ME, "me", "host"))
    )
    now_ms: int = 50_000
    ready: bool = True
    removal_grace_ms: int = 0

    def __post_init__(self) -> None:
        profile = Profile("me", "host", "zone", capacity=3)
        self.own = OwnSession(ME, profile, NONCE, removal_grace_ms=self.removal_grace_ms)
        self.apply()

    def apply(self, *commands: Command) -> list[Outcome]:
        index = LogIndex(self.table.applied_index + 1)
        self.table.advance(index)
        outcomes = [self.table.apply(index, 0, command) for command in commands]
        self.own.follow(self.table)
        self.own.holder.check_invariants()
        return outcomes

    def next_output(self) -> Command | Renew | None:
        """Return the session's next frame or, for a proposal, its command."""
        frame = self.own.next_frame(self.now_ms, 7, self.table, worker_ready=self.ready, load={})
        if isinstance(frame, Propose):
            at_unix_ms, commands = decode_batch(frame.batch)
            assert at_unix_ms == 7
            (command,) = commands
            return command
        return frame

    def renewal(self) -> Renew:
        output = self.next_output()
        assert isinstance(output, Renew), output
        return output

    def pass_time(self, ms: int) -> None:
        self.now_ms += ms

    def open(self) -> SessionId:
        output = self.next_output()
        assert isinstance(output, OpenSession), output
        self.apply(output)
        return self.own.session

    def grant(self, *partitions: PartitionId) -> None:
        epochs = self.table.epoch
        self.apply(*(Grant(p, epochs[p], ME, self.own.session, Cause.ORPHAN) for p in partitions))


@pytest.fixture
def bench() -> Bench:
    return Bench()


def test_a_session_is_asked_for_and_renewed_at_once_when_it_is_open(bench: Bench) -> None:
    output = bench.next_output()
    assert output == OpenSession(ME, NO_SESSION, NONCE, "me", "host", "zone", 3)
    assert bench.own.session == NO_SESSION
    bench.apply(output)
    assert bench.own.session == 1
    assert bench.renewal().session == 1
    assert bench.next_output() is None


def test_a_request_is_repeated_until_the_table_shows_it(bench: Bench) -> None:
    first = bench.next_output()
    assert bench.next_output() is None
    bench.pass_time(REQUEST_AGAIN_MS - 1)
    assert bench.next_output() is None
    bench.pass_time(1)
    assert bench.next_output() == first


def test_a_refused_request_is_repeated_soon(bench: Bench) -> None:
    first = bench.next_output()
    bench.own.request_refused(bench.now_ms)
    assert bench.next_output() is None
    bench.pass_time(REFUSED_AGAIN_MS)
    assert bench.next_output() == first


def test_a_refusal_never_delays_a_request(bench: Bench) -> None:
    bench.next_output()
    bench.pass_time(REQUEST_AGAIN_MS - 1)
    bench.own.request_refused(bench.now_ms)
    bench.pass_time(1)
    assert bench.next_output() is not None


def test_a_member_that_is_not_in_its_table_sends_nothing() -> None:
    outsider = Bench(Table.initial("c", 4, Policy(), NewMember(OTHER, "other", "host")))
    assert outsider.next_output() is None
    assert Bench(Table.empty()).next_output() is None


def test_the_session_of_an_earlier_run_is_not_adopted(bench: Bench) -> None:
    bench.apply(OpenSession(ME, NO_SESSION, NONCE - 1, "me", "host"))
    assert bench.own.session == NO_SESSION
    bench.own.running(bench.now_ms)
    bench.pass_time(keeper_term_ms(bench.table.lease_ttl_ms))
    output = bench.next_output()
    assert isinstance(output, OpenSession)
    assert (output.previous_session, output.nonce) == (1, NONCE)
    bench.apply(output)
    assert bench.own.session == 2


@pytest.mark.parametrize("is_expired", [False, True])
def test_a_restart_ends_no_session_whose_lease_may_be_live(bench: Bench, is_expired) -> None:
    bench.apply(OpenSession(ME, NO_SESSION, NONCE - 1, "me", "host"))
    assert bench.renewal().session == NO_SESSION
    bench.pass_time(keeper_term_ms(bench.table.lease_ttl_ms) - 1)
    assert bench.renewal().session == NO_SESSION
    if is_expired:
        bench.apply(ExpireSession(SessionId(1)))
    else:
        bench.pass_time(1)
    assert bench.open() == 2


def test_after_an_expiry_the_lease_is_gone_and_the_next_nonce_is_used(bench: Bench) -> None:
    session = bench.open()
    renew = bench.renewal()
    bench.own.answered(RenewAck(renew.seq, session, LogIndex(1)), bench.now_ms)
    assert bench.own.holder.is_live(bench.now_ms)
    bench.apply(ExpireSession(session))
    assert not bench.own.holder.is_live(bench.now_ms)
    output = bench.next_output()  # at once, regardless of recent requests
    assert isinstance(output, OpenSession)
    assert (output.previous_session, output.nonce) == (session, NONCE + 1)


def test_renewals_are_due_by_interval_and_when_the_report_changes(bench: Bench) -> None:
    bench.open()
    bench.renewal()
    bench.pass_time(RENEW_EVERY_MS - 1)
    assert bench.next_output() is None
    bench.pass_time(1)
    bench.renewal()
    bench.ready = False
    assert not bench.renewal().worker_ready
    bench.own.draining = True
    assert bench.renewal().draining
    assert bench.next_output() is None


def test_a_release_is_reported_at_once_and_until_the_table_shows_it(bench: Bench) -> None:
    session = bench.open()
    bench.grant(P0, P1)
    bench.renewal()
    bench.own.released([(P0, Epoch(1))])
    assert bench.renewal().released == ((P0, 1),)
    bench.own.released([(P1, Epoch(1))])
    assert bench.renewal().released == ((P0, 1), (P1, 1))
    bench.apply(Grant(P0, Epoch(1), ME, session, Cause.WORKER_REPLACED))
    bench.pass_time(RENEW_EVERY_MS)
    assert bench.renewal().released == ((P1, 1),)
    bench.apply(ExpireSession(session))
    bench.open()
    assert bench.renewal().released == ()


def test_a_leader_change_triggers_a_renewal_at_once(bench: Bench) -> None:
    bench.next_output()
    bench.own.leader_changed()
    bench.open()
    bench.renewal()
    assert bench.next_output() is None
    bench.own.leader_changed()
    bench.renewal()
    assert bench.next_output() is None


@pytest.mark.parametrize(
    ("reason", "again_after_ms"),
    [
        (RenewRefusal.NOT_LEADER, REFUSED_AGAIN_MS),
        (RenewRefusal.UNKNOWN_SESSION, RENEW_EVERY_MS),
        (RenewRefusal.OVERLOADED, RENEW_EVERY_MS),
    ],
)
def test_only_a_not_leader_refusal_is_retried_early(
    bench: Bench, reason: RenewRefusal, again_after_ms: int
) -> None:
    session = bench.open()
    renew = bench.renewal()
    bench.own.answered(RenewRefused(renew.seq, session, reason), bench.now_ms)
    assert bench.own.refused == 1
    assert bench.next_output() is None
    bench.pass_time(again_after_ms - 1)
    assert bench.next_output() is None
    bench.pass_time(1)
    bench.renewal()


def test_a_session_is_closed_by_the_log_alone(bench: Bench) -> None:
    session = bench.open()
    bench.renewal()
    bench.own.close()
    assert bench.next_output() == CloseSession(session)
    assert bench.own.session == session
    assert not bench.own.is_closed
    bench.pass_time(RENEW_EVERY_MS)
    assert bench.renewal().session == session  # it may be the owner of something
    bench.pass_time(REQUEST_AGAIN_MS - RENEW_EVERY_MS)
    assert bench.next_output() == CloseSession(session)
    bench.apply(CloseSession(session))
    assert bench.own.is_closed
    bench.pass_time(REQUEST_AGAIN_MS)
    assert bench.next_output() is None


def test_what_was_granted_before_the_close_is_handed_over_first(bench: Bench) -> None:
    session = bench.open()
    bench.renewal()
    bench.own.close()
    asked = bench.next_output()
    assert asked == CloseSession(session)
    bench.grant(P0)
    assert bench.apply(asked) == [Outcome(Rejection.OWNS_PARTITIONS)]
    bench.own.request_refused(bench.now_ms)
    bench.own.released([(P0, Epoch(1))])
    assert bench.renewal().released == ((P0, 1),)
    bench.pass_time(REFUSED_AGAIN_MS)
    assert bench.next_output() is None
    bench.apply(Release(P0, Epoch(1), session))
    assert bench.next_output() == asked


def test_a_session_that_opens_after_the_close_is_closed_as_well(bench: Bench) -> None:
    asked = bench.next_output()
    assert isinstance(asked, OpenSession)
    bench.own.close()
    assert bench.own.is_closed
    assert bench.next_output() is None
    bench.apply(asked)
    assert not bench.own.is_closed
    bench.pass_time(REQUEST_AGAIN_MS)
    assert bench.next_output() == CloseSession(SessionId(1))


def test_a_member_that_is_being_removed_asks_without_filling_the_log(bench: Bench) -> None:
    session = bench.open()
    bench.apply(SetIntent(ME, Intent.REMOVE))
    assert bench.next_output() == CloseSession(session)
    bench.apply(CloseSession(session))
    for _ in range(3):
        assert bench.renewal().session == NO_SESSION
        assert bench.next_output() is None
        bench.pass_time(REQUEST_AGAIN_MS)
    bench.apply(SetIntent(ME, Intent.NONE))
    bench.pass_time(REQUEST_AGAIN_MS)
    assert isinstance(bench.next_output(), OpenSession)


def test_a_member_being_removed_keeps_its_session_for_the_grace_period() -> None:
    bench = Bench(removal_grace_ms=1_000)
    session = bench.open()
    bench.apply(SetIntent(ME, Intent.REMOVE))
    assert bench.renewal().session == session
    bench.pass_time(999)
    assert bench.renewal().session == session
    bench.pass_time(1)
    assert bench.next_output() == CloseSession(session)


def test_a_removal_that_is_cancelled_and_repeated_restarts_the_grace_period() -> None:
    bench = Bench(removal_grace_ms=1_000)
    session = bench.open()
    for _ in range(3):
        for intent in (Intent.REMOVE, Intent.NONE):
            bench.apply(SetIntent(ME, intent))
            assert bench.next_output() != CloseSession(session)
            bench.pass_time(900)
            assert bench.renewal().session == session


def test_a_member_being_removed_that_shuts_down_waits_for_close() -> None:
    bench = Bench(removal_grace_ms=1_000)
    session = bench.open()
    bench.apply(SetIntent(ME, Intent.REMOVE))
    bench.own.draining = True
    assert bench.renewal().session == session
    bench.pass_time(10_000)
    assert bench.renewal().session == session
    bench.own.close()
    assert bench.next_output() == CloseSession(session)


def test_a_member_being_removed_keeps_its_session_while_it_owns_something(bench: Bench) -> None:
    session = bench.open()
    bench.grant(P0)
    bench.renewal()
    bench.apply(SetIntent(ME, Intent.REMOVE))
    bench.pass_time(RENEW_EVERY_MS)
    assert bench.renewal().session == session
    bench.apply(Revoke(P0, Epoch(1), NO_MEMBER, Cause.DRAIN), Release(P0, Epoch(1), session))
    assert bench.next_output() == CloseSession(session)


def test_a_stop_is_reported_before_closing() -> None:
    bench = Bench()
    session = bench.open()
    bench.own.draining = True
    bench.own.close()
    assert bench.renewal().draining
    assert bench.next_output() == CloseSession(session)
