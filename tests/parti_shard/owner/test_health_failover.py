"""The rules by which an unhealthy member gives up its partitions, and what its owner then does."""

from types import SimpleNamespace

import pytest

from parti_shard.ids import WorkerId
from parti_shard.limits import RouterLimits
from parti_shard.messages.batches import WorkerInput
from parti_shard.messages.recent_calls import RecentCalls
from parti_shard.owner.health_failover import (
    ASKED_MAX,
    HANDOVER_MS,
    Failure,
    HealthFailover,
    PeerHealth,
    members_to_ask,
)
from parti_shard.state_machine.commands import Intent
from tests.parti_shard.router_fakes import ME, OTHER, WORKER, forward, serving

FAILOVER_MS = 4_000
DOWN = Failure("database", "refused")
WELL, SICK = PeerHealth(10**9, 10**9), PeerHealth(unhealthy=True, check="database")


class Checked:
    """A member whose worker reports once a second, and whose peers give constant answers."""

    def __init__(self, health=None):
        self.health = health or HealthFailover(FAILOVER_MS)
        self.now_ms, self.asked = 1_000, 0
        self.health.worker_attached(WORKER, self.now_ms, has_checks=True)
        self.run(1, None)

    def run(self, seconds, failure, answers=(WELL, WELL), *, unowned=False, took_ms=1):
        for _ in range(seconds):
            self.now_ms += 1_000
            self.health.reported(WORKER, failure, took_ms, self.now_ms)
            self.health.tick(self.now_ms, unowned=unowned)
            if self.health.should_ask(self.now_ms):
                self.asked += 1
                self.health.answered(answers, self.now_ms)
        return self

    @property
    def has_given_up(self):
        return self.health.given_up_for is not None

    def seconds_until(self, *arguments, **options):
        """Return after how many seconds the member gives up or returns."""
        before = self.has_given_up
        runs = (self.run(1, *arguments, **options).has_given_up for _ in range(1_000))
        return next(n for n, now in enumerate(runs, 1) if now != before)


@pytest.mark.parametrize(
    ("answers", "gives_up"),
    [
        ([WELL], True),
        ([WELL, WELL, SICK], True),
        ([], False),
        ([WELL, SICK], False),
        ([WELL, None], False),
        ([WELL, PeerHealth()], False),
        pytest.param([PeerHealth(6_000, 6_000)] * 2, False, id="recovered just before"),
        pytest.param([PeerHealth(10**9, 2_000)] * 2, False, id="slow"),
    ],
)
def test_a_member_gives_up_only_if_most_others_are_healthy(answers, gives_up):
    member = Checked().run(4, DOWN, answers)
    assert (member.asked, member.health.unhealthy_check(member.now_ms)) == (0, "")
    assert member.run(20, DOWN, answers).has_given_up == gives_up
    assert member.health.unhealthy_check(member.now_ms) == "database"


def test_a_member_gets_a_minute_to_follow_the_others_out_of_an_outage():
    member = Checked().run(300, DOWN, [SICK, SICK])
    assert member.asked < 60
    assert not member.run(20, DOWN, [PeerHealth(59_000, 59_000)]).has_given_up
    assert member.run(20, DOWN, [PeerHealth(70_000, 70_000)]).has_given_up


def test_one_failed_check_is_not_enough_while_the_next_waits_for_the_event_loop():
    member = Checked().run(1, DOWN, took_ms=5_000)
    assert not member.health.should_ask(member.now_ms + 20_000)
    member.now_ms += 20_000
    assert member.run(1, DOWN).has_given_up


def test_one_pass_ends_a_failure_even_while_the_others_are_being_asked():
    member = Checked().run(3, DOWN).run(1, None, took_ms=3_000).run(4, DOWN)
    assert member.health.should_ask(member.now_ms + 1_000)
    member.health.reported(WORKER, None, 1, member.now_ms + 1_000)
    member.health.answered([WELL], member.now_ms + 1_001)
    assert member.health.failovers == 0


def test_a_check_that_hangs_counts_from_its_start_but_one_report_is_never_enough():
    assert Checked().seconds_until(DOWN, took_ms=60_000) == 4


def test_the_wait_doubles_up_to_a_limit_and_starts_over_after_long_service():
    member, waits = Checked(), []
    for in_service_s in (0, 0, 0, 0, 0, 0, 0, 600):
        member.run(in_service_s, None).seconds_until(DOWN)
        waits.append(member.seconds_until(None) - 1)
    assert waits == [10, 20, 40, 80, 160, 300, 300, 10]
    assert member.health.failovers == 8


def test_a_member_returns_for_unowned_partitions_and_then_stays_for_its_wait():
    member = Checked().run(5, DOWN).run(1, DOWN, unowned=True).run(1, DOWN)
    assert member.seconds_until(DOWN, unowned=True) == 2
    assert member.seconds_until(DOWN) == 10


@pytest.mark.parametrize(
    ("own", "answers", "returns"),
    [
        (None, [SICK, SICK], True),
        (None, [SICK, WELL], False),
        (None, [SICK, None], False),
        (None, [], False),
        (DOWN, [SICK, SICK], False),
    ],
)
def test_a_member_returns_early_if_it_alone_passes(own, answers, returns):
    assert Checked().run(5, DOWN).run(8, own, answers).has_given_up != returns


def test_the_answer_for_others_needs_fresh_passes_of_a_member_that_takes_partitions():
    member = Checked().run(5, None).run(1, None, took_ms=600).run(2, None)
    answer, now_ms = member.health.own_answer, member.now_ms
    assert answer(now_ms, can_own=True) == PeerHealth(8_000, 2_000)
    assert answer(now_ms, can_own=False) == answer(now_ms + 3_000, can_own=True) == PeerHealth()
    member.now_ms += 3_000
    assert answer(member.run(2, None).now_ms, can_own=True) == PeerHealth(1_000, 1_000)
    assert answer(member.run(5, DOWN).run(8, None).now_ms, can_own=True) == SICK


def test_a_new_worker_must_pass_too_unless_it_has_no_checks():
    member = Checked().run(5, DOWN)
    health, now_ms = member.health, member.now_ms
    health.worker_attached(WorkerId(20), now_ms, has_checks=True)
    health.worker_left(WORKER)
    assert member.run(30, None).has_given_up, "these reports are of the replaced worker"
    assert health.failure.check == "first check"
    health.worker_attached(WorkerId(21), member.now_ms, has_checks=False)
    assert not member.has_given_up


@pytest.mark.parametrize("until", ["a pass", "no other owner"])
def test_a_member_that_has_just_started_takes_no_partitions_until(until):
    health = HealthFailover(FAILOVER_MS)
    for worker in (WorkerId(1), WORKER):
        health.worker_attached(worker, 0, has_checks=True)
    health.reported(WORKER, DOWN, 1, 10)
    health.tick(2_000, unowned=until == "no other owner")
    assert (health.takes_partitions, health.unhealthy_check(2_000)) == (False, "")
    health.reported(WORKER, None if until == "a pass" else DOWN, 1, 3_000)
    health.tick(3_000, unowned=until == "no other owner")
    assert health.takes_partitions
    health.worker_attached(WorkerId(20), 3_000, has_checks=True)
    assert health.takes_partitions, "a restart of the worker alone moves nothing"


@pytest.mark.parametrize(
    ("answers", "takes"),
    [
        ([SICK], True),
        ([SICK, SICK, WELL], True),
        ([SICK, WELL], False),
        ([SICK, None], False),
        ([PeerHealth(check="database")], False),
        ([PeerHealth(unhealthy=True, check="feed orders")], False),
    ],
)
def test_a_new_member_takes_its_share_if_most_others_fail_the_same_check(answers, takes):
    health = HealthFailover(FAILOVER_MS)
    health.worker_attached(WORKER, 0, has_checks=True)
    health.reported(WORKER, DOWN, 1, FAILOVER_MS)
    health.answered(answers, FAILOVER_MS)
    assert (health.takes_partitions, health.failovers) == (takes, 0)


@pytest.mark.parametrize(
    ("check", "took_ms", "outcomes", "seconds"),
    [
        ("health check", 1_000, (3, 1, 1), 12),
        ("health check", 1_000, (2, 1, 1), 4),
        ("health check", 1_000, (0, 0, 0), 4),
        ("health check", 1, (3, 0, 0), 5),
        ("database", 1_000, (3, 0, 0), 4),
        ("feed orders", 1_000, (3, 0, 0), 4),
    ],
)
def test_only_a_late_function_gets_more_time_while_calls_succeed(check, took_ms, outcomes, seconds):
    """`outcomes` counts the successful, failed and inconclusive calls of each second."""
    member = Checked(HealthFailover(FAILOVER_MS, calls := RecentCalls()))
    calls.add_answers(1_000, member.now_ms)
    for _ in range(seconds):
        assert not member.health.unhealthy_check(member.now_ms)
        calls.add_answers(sum(outcomes), member.now_ms + 1_000)
        calls.add_failures(outcomes[1], [])
        calls.add_inconclusive(outcomes[2])
        member.run(1, Failure(check, "failed"), took_ms=took_ms)
    assert member.has_given_up


def test_without_the_setting_reports_are_ignored():
    member = Checked(HealthFailover(0)).run(60, DOWN)
    assert (member.asked, member.health.unhealthy_check(member.now_ms)) == (0, "")


def test_only_members_that_could_take_partitions_are_asked_and_always_the_same():
    def record(session=1, *, router_only=False, intent=Intent.CORDON):
        return SimpleNamespace(session=session, router_only=router_only, intent=intent)

    members = {n: record() for n in range(1, 41)}
    members |= {31: record(0), 32: record(router_only=True), 33: record(intent=Intent.DRAIN)}
    asked = members_to_ask(SimpleNamespace(members=members), 30)
    assert asked == [*range(34, 41), *range(1, ASKED_MAX - 6)]


def give_up(bench):
    assert Checked(bench.router.health).run(5, DOWN).has_given_up
    assert bench.router.follow_health(bench.now_ms)


def test_giving_up_revokes_everything_at_once_and_soon_cuts_off_running_calls():
    bench = serving(RouterLimits(unhealthy_failover_ms=FAILOVER_MS), each=1)
    bench.serve(1)
    bench.serve(2)
    bench.arrive(forward(b"runs", b"waits", epoch=1, first=1))
    bench.delivered()
    bench.revoke(2, OTHER)
    bench.orders()
    bench.router.polled(10**9)
    give_up(bench)
    assert not bench.router.is_quiet(bench.now_ms), "the leader is told at once"
    assert (bench.router.worker_ready, bench.router.worker_attached) == (False, True)
    assert bench.orders().revoke == [(0, 1, HANDOVER_MS), (1, 1, HANDOVER_MS)]
    bench.worker_sends(WorkerInput(released=[(1, 1)]))
    assert bench.router.take_released() == [(1, 1)]
    bench.tick(HANDOVER_MS)
    assert sorted(bench.orders().cancel) == [(0, 1), (2, 1)]
    bench.worker_sends(WorkerInput(released=[(0, 1), (2, 1)]))
    assert sorted(bench.router.take_released()) == [(0, 1), (2, 1)]
    answers = bench.answers()
    assert (answers[1].split("/")[1], answers[2].split("/")[1]) == ("UNKNOWN", "NO")
    assert not bench.router.assignment_failures()


def test_a_grant_that_was_on_its_way_is_released_too():
    bench = serving(RouterLimits(unhealthy_failover_ms=FAILOVER_MS))
    give_up(bench)
    bench.grant(3, ME)
    bench.tick()
    assert (3, 1) in bench.router.take_released()
