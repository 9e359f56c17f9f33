"""The status and the Events name pods without a worker, and the partitions that kill workers."""

from dataclasses import replace

import pytest

from parti_operator.observed import WorkerHistory
from parti_operator.plan.planner import IDLE_MS, plan
from parti_operator.plan.rollout.release import BEGUN, plan_release
from parti_operator.plan.status.outcome import CONFLICT_MS
from parti_operator.plan.status.refused_action import with_refused_action
from parti_shard.limits import RouterLimits
from tests.parti_operator.plan.observations import NOW_MS, ago, claim, counts, member, pod, quiet
from tests.parti_operator.plan.worker_observations import sidecars

DAY_MS, MINUTE_MS = 86_400_000, 60_000
OLD = {"ready_since": ago(DAY_MS), "launched": ago(DAY_MS)}
NEW = {"ready_since": ago(0), "launched": ago(0)}
KILLED = "app: it exited with code 137 (OOMKilled)"
RESTARTED = {**NEW, "last_exit": KILLED}
NEVER = WorkerHistory()
LEFT = WorkerHistory(left_unix_ms=NOW_MS)
LOST = WorkerHistory(left_unix_ms=NOW_MS, lost=True, lost_unix_ms=NOW_MS, cause="its stream ended")
FROZEN = replace(LOST, frozen=True)


def without_worker(history, changes, ordinals=(1,), *, in_grace=False):
    return quiet(
        pods=tuple(pod(o, **(changes if o in ordinals else OLD)) for o in range(3)),
        members=[member(o, ready=in_grace or o not in ordinals) for o in range(3)],
        sidecars=sidecars(**{f"pod{o}": {"worker_history": history} for o in ordinals}),
    )


def passes(seen, minutes):
    """Yield the plan of a pass at each of these times."""
    for minute in minutes:
        made = plan(seen, NOW_MS + int(minute * MINUTE_MS))
        seen = replace(seen, status=dict(made.status))
        yield made


def condition(made, kind):
    return next(row for row in made.status["conditions"] if row["type"] == kind)


def warned(made):
    return " ".join(made.status.get("warnings", ()))


def events(made, reason):
    return [event.message for event in made.events if event.reason == reason and event.warning]


@pytest.mark.parametrize(
    ("history", "changes", "reason"),
    [
        (FROZEN, OLD, "WorkerFrozen"),
        (FROZEN, RESTARTED, "WorkerFrozen"),
        (LOST, OLD, "WorkerLost"),
        (LOST, NEW, "WorkerLost"),
        (LOST, {**OLD, "last_exit": KILLED}, "WorkerLost"),
    ],
)
@pytest.mark.parametrize("ordinals", [(1,), (1, 2), (0, 1, 2)])
def test_a_lost_worker_that_nothing_restarts_degrades(history, changes, reason, ordinals):
    for made in passes(without_worker(history, changes, ordinals), (0, 3, 60)):
        degraded = condition(made, "Degraded")
        assert (degraded["status"], degraded["reason"]) == ("True", reason)
        assert tuple(o for o in range(3) if f"orders-{o}" in degraded["message"]) == ordinals
        assert not warned(made)


@pytest.mark.parametrize(
    ("history", "changes"),
    [
        (NEVER, NEW),
        (LEFT, OLD),
        (LOST, RESTARTED),
        (LOST, {**RESTARTED, "launched": ago(20_000)}),
    ],
    ids=["first load, or an old sidecar", "left", "loads after a restart", "loss noticed late"],
)
def test_any_other_pod_gets_only_a_warning_after_two_minutes(history, changes):
    minutes = (0, 1.9, 2, 3, 60)
    plans = list(passes(without_worker(history, changes), minutes))
    for made, healthy in zip(plans, passes(quiet(), minutes), strict=True):
        assert made.status["conditions"] == healthy.status["conditions"]
    assert ["orders-1" in warned(made) for made in plans] == [False, False, True, True, True]
    assert [len(events(made, "WorkerMissing")) for made in plans] == [0, 0, 1, 0, 0]


def test_a_worker_that_is_stopping_or_has_just_attached_is_not_missing():
    """The leader calls its member not ready, and its pod has been ready for a day."""
    attached = without_worker(WorkerHistory(attached=True), OLD)
    unanswered = replace(attached, sidecars={o: sidecars()[o] for o in ("orders-0", "orders-2")})
    for seen in (attached, unanswered):
        [made] = passes(seen, (0,))
        assert (warned(made), events(made, "WorkerMissing")) == ("", [])


def test_a_cluster_whose_pods_never_have_workers_is_only_not_ready():
    seen = counts(without_worker(NEVER, OLD, (0, 1, 2)), free=64)
    for made in passes(seen, (0, 3, 60)):
        assert condition(made, "Ready")["reason"] == "PartitionsUnowned"
        assert [condition(made, kind)["status"] for kind in ("Degraded", "Stalled")] == [
            "False"
        ] * 2
        assert not warned(made)
        assert not any(event.warning for event in made.events)


@pytest.mark.parametrize("history", [NEVER, FROZEN, LOST])
def test_expected_absences_are_not_reported(history):
    seen = without_worker(history, OLD)
    draining = (member(0), member(1, ready=False, draining=True), member(2))
    failed_over = sidecars(pod1={"unhealthy": True, "failed_check": "database: no route"})
    for each in (
        without_worker(history, OLD, in_grace=True),
        without_worker(history, {**OLD, "deleting": True}),
        without_worker(history, {**OLD, "ready": False}),
        replace(seen, view=replace(seen.view, members=draining)),
        replace(seen, sidecars=failed_over),
    ):
        *_, made = passes(each, (0, 3))
        assert condition(made, "Degraded")["reason"] not in ("WorkerFrozen", "WorkerLost")
        assert not warned(made)


def test_an_idle_cluster_shows_a_frozen_worker_within_a_minute():
    limits = RouterLimits()
    assert limits.worker_silence_ms + 2_000 + limits.worker_grace_ms + IDLE_MS < MINUTE_MS


@pytest.mark.parametrize("history", [FROZEN, LOST])
def test_a_frozen_or_lost_worker_holds_up_no_pipeline(history):
    for made in passes(without_worker(history, OLD), (0, 3, 60)):
        found = {row["type"]: row["status"] for row in made.status["conditions"]}
        assert [found[each] for each in ("Degraded", "Reconciling", "Stalled")] == [
            "True",
            "False",
            "False",
        ]


@pytest.mark.parametrize("history", [FROZEN, LOST])
def test_a_later_problem_gets_its_whole_time_before_it_fails_a_pipeline(history):
    seen = without_worker(history, OLD)
    *_, before = passes(seen, (0, 60))
    both = sidecars(pod1={"worker_history": history}, pod2={"database_problem": "refused"})
    later = passes(replace(seen, status=dict(before.status), sidecars=both), (61, 62, 72))
    assert [condition(made, "Stalled")["status"] for made in later] == ["False", "False", "True"]

    status, stalled = before.status, []
    for after_ms in (0, CONFLICT_MS // 2, CONFLICT_MS):
        now_ms = NOW_MS + 61 * MINUTE_MS + after_ms
        status = with_refused_action(before.status, status, "409", now_ms, CONFLICT_MS)
        stalled += [row["status"] for row in status["conditions"] if row["type"] == "Stalled"]
    assert stalled == ["False", "False", "True"]


@pytest.mark.parametrize("history", [FROZEN, LOST])
def test_only_a_serious_problem_makes_an_operator_upgrade_look_stalled(history, monkeypatch):
    monkeypatch.setattr(
        "parti_operator.plan.planner.plan_release",
        lambda *given: replace(plan_release(*given), slot=BEGUN),
    )
    seen = without_worker(history, OLD)
    both = sidecars(pod1={"worker_history": history}, pod2={"database_problem": "refused"})
    assert [made.rollout.stalled for made in passes(seen, (0, 3))] == [False, False]
    assert all(made.rollout.stalled for made in passes(replace(seen, sidecars=both), (0, 3)))


def test_a_stuck_handler_gives_a_warning_and_changes_no_condition():
    [made] = passes(quiet(sidecars=sidecars(pod2={"has_stuck_handler": True})), (0,))
    assert all(part in warned(made) for part in ("in orders-2:", "PartiHandlerStuck"))
    assert made.status["conditions"] == plan(quiet(), NOW_MS).status["conditions"]


def after_losses(*loads):
    histories = (WorkerHistory(lost_unix_ms=NOW_MS, loading=loading) for loading in loads)
    changes = {f"pod{o}": {"worker_history": each} for o, each in enumerate(histories)}
    pods = tuple(pod(o, **RESTARTED) for o in range(3))
    return quiet(pods=pods, sidecars=sidecars(**changes))


def test_a_loss_yields_the_same_event_for_two_minutes_although_the_worker_is_back():
    first, second, late = (events(m, "WorkerLost") for m in passes(after_losses((37,)), (0, 1, 2)))
    assert (second, late) == (first, [])
    [text] = first
    assert all(part in text for part in ("orders-0", "loading partition 37", "OOMKilled"))


def test_the_second_event_of_one_freeze_reports_the_restart():
    [frozen] = passes(without_worker(FROZEN, OLD), (0,))
    [restarted] = passes(without_worker(LOST, RESTARTED), (0,))
    [first], [second] = events(frozen, "WorkerLost"), events(restarted, "WorkerLost")
    assert first.startswith("orders-1 lost its worker")
    assert second.startswith("a container restarted after orders-1 lost its worker")


def test_an_earlier_exit_is_not_given_as_the_cause():
    [made] = passes(without_worker(FROZEN, {**OLD, "last_exit": KILLED}), (0,))
    [text] = events(made, "WorkerLost")
    assert "OOMKilled" not in text


@pytest.mark.parametrize(
    ("loads", "named"),
    [
        ([(37,)], None),
        ([(1, 2), (3,), ()], None),
        ([(1, 37), (), (2, 37)], ("orders-0, orders-2", "partition 37,")),
        ([(1, 2, 37), (1, 37), (2, 37)], ("orders-0, orders-1, orders-2", "partition 37,")),
        ([(1, 2, 37), (2, 37)], ("orders-0, orders-1", "partitions 2, 37,")),
    ],
)
def test_the_warning_names_what_most_lost_workers_were_loading(loads, named):
    early, later, late = passes(after_losses(*loads), (0, 9, 10))
    assert all(part in warned(early) for part in named) if named else not warned(early)
    assert (warned(later), warned(late)) == (warned(early), "")
    assert condition(early, "Degraded")["status"] == "False"


@pytest.mark.parametrize("deleted", [(), (1,), (0, 1, 2)])
def test_deleted_claims_of_running_pods_give_a_warning(deleted):
    left_by_scale_down = claim(3, deleting=True)
    claims = (*(claim(o, deleting=o in deleted) for o in range(3)), left_by_scale_down)
    [made] = passes(quiet(claims=claims), (0,))
    assert tuple(o for o in range(4) if claim(o).name in warned(made)) == deleted
    assert ("backup" in warned(made)) == bool(deleted)
    assert len(events(made, "SpecWarning")) == bool(deleted)


def test_a_claim_that_is_replaced_with_its_pod_gives_no_warning():
    claims = (claim(0), claim(1), claim(2, deleting=True))
    stopping = quiet(claims=claims, pods=(pod(0), pod(1), pod(2, deleting=True)))
    removed = quiet(claims=claims, members=[member(0), member(1)])
    for seen in (stopping, removed):
        assert claim(2).name not in warned(plan(seen, NOW_MS))
