"""`rollingUpdate.holdOnErrors`, and what any row of the table of waits does."""

from dataclasses import replace

import pytest

from parti_operator import names
from parti_operator.observed import RolloutSlot
from parti_operator.plan import plan
from parti_operator.plan.model.pod_health import updated_members
from parti_operator.plan.model.rollout_order import RolloutState
from parti_operator.plan.model.timestamps import as_text
from parti_operator.plan.rollout import waits
from parti_operator.plan.rollout.rolling import plan_rolling
from tests.parti_operator.kstatus import verdict
from tests.parti_operator.plan.model_operator import run, settle
from tests.parti_operator.plan.model_workload import Loaded
from tests.parti_operator.plan.observations import NOW_MS, UID, member, pod, sidecar, state
from tests.parti_operator.plan.release_checks import FREEZE, FROZEN

HOLD = {"rollingUpdate": {"holdOnErrors": True}}
QUIET = {"failing_keys": 0, "calls": 100}
BAD = {"failing_keys": 40, "calls": 100, "failed_calls": 90}
RESTARTED = {"last_exit": "parti: it exited with code 0 (Completed)"}
UP, DOWN = {"feeds_connected": frozenset({"pay"})}, {"feeds_disconnected": frozenset({"pay"})}


def versions(**kinds):
    return {"entity_versions": kinds}


def status_with(new, old, last_exit="", ready_since="", **changes):
    """Return `status.roll` with these reports of the new pod, and of one of two old ones."""
    sidecars = {"orders-0": sidecar(0, failing_keys=None), "orders-1": sidecar(1, **QUIET | old)}
    if new is not None:
        sidecars["orders-2"] = sidecar(2, **QUIET | new)
    updated = pod(2, last_exit=last_exit, ready_since=ready_since)
    pods = (pod(0, revision="old"), pod(1, revision="old"), updated)
    return plan_rolling(state(pods=pods, sidecars=sidecars, **{"spec": HOLD, **changes})).status


@pytest.mark.parametrize(
    ("new", "old", "changes", "holds"),
    [
        (BAD | versions(Cart=2), versions(Cart=1), {}, False),
        (BAD | versions(Cart=2), versions(Cart=0), {}, False),
        (BAD | versions(Cart=0), versions(Cart=0), {}, False),
        (BAD | versions(Cart=1), versions(Cart=0), {}, True),
        (BAD | versions(Cart=2, Added=1), versions(Cart=2), {}, True),
        (BAD | {"failing_keys": 2}, {}, {}, False),
        (BAD | {"failing_keys": 3}, {}, {}, True),
        (BAD | {"failed_calls": 4}, {}, {}, False),
        (BAD | {"failed_calls": 5}, {}, {}, True),
        (BAD, {"failing_keys": 19}, {}, False),
        (BAD, {"failing_keys": 18}, {}, True),
        (
            BAD,
            {"failing_keys": 10},
            {"members": [member(0), member(1), member(2, capacity=400)]},
            False,
        ),
        (BAD, {"failing_keys": None}, {}, False),
        ({"failing_keys": None}, {}, {}, False),
        ({"calls": 0}, {}, RESTARTED, True),
        ({"calls": 1, "failed_calls": 1, "failing_keys": 1}, {}, RESTARTED, True),
        ({"calls": 1}, {}, RESTARTED, False),
        ({"calls": 0}, {"calls": 0}, RESTARTED, False),
        ({"calls": 0, "failing_keys": None}, {}, RESTARTED, False),
        ({"calls": 0}, {}, {}, False),
        (DOWN, UP, {}, True),
        (DOWN, DOWN, {}, False),
        (DOWN, {}, {}, False),
        (BAD, {}, {"spec": {}}, True),
        (BAD, {}, {"spec": {"rollingUpdate": {"holdOnErrors": False}}}, False),
        (BAD, {}, {"annotations": {names.SKIP_DRAIN_CHECK_ANNOTATION: "true"}}, False),
    ],
)
def test_a_roll_is_held_only_if_a_new_pod_fails_where_old_ones_do_not(new, old, changes, holds):
    assert (status_with(new, old, **changes).get("cause") == "Errors") == holds


def test_the_status_names_the_pod_and_its_counts_and_does_not_change_with_each_call():
    first = status_with(BAD, {"failing_keys": 7})
    assert all(part in first["reason"] for part in ("orders-2", "90 of 100", "40 keys", "7 keys"))
    assert status_with(BAD | {"calls": 120}, {}, status={"clusterID": UID, "roll": first}) == first


def test_a_new_pod_that_does_not_answer_delays_the_roll_but_begins_no_hold():
    waiting = status_with(None, {})
    assert (waiting["cause"], "errorHold" in waiting) == ("ErrorsUnreported", False)


@pytest.mark.parametrize(("ready_s", "cause"), [(2, "ErrorsUnreported"), (11, "Errors")])
def test_a_feed_that_is_still_connecting_delays_the_roll_but_begins_no_hold(ready_s, cause):
    roll = status_with(DOWN, UP, ready_since=as_text(NOW_MS - ready_s * 1000))
    assert (roll["cause"], "errorHold" in roll) == (cause, cause == "Errors")


ALL_FAIL = {"failing_keys": 40, "calls": 100, "failed_calls": 100}
BUSY = {"calls": 1_000, "failed_calls": 900}
NONE_YET = {"calls": 0}
SKIPPED = {"annotations": {names.SKIP_DRAIN_CHECK_ANNOTATION: "true"}}


def failing(keys, of):
    return {"calls": of, "failed_calls": keys, "failing_keys": keys}


def after(roll, new, old):
    return status_with(new, old, status={"clusterID": UID, "roll": roll})


@pytest.mark.parametrize(
    ("began", "new", "old", "changes", "lasts"),
    [
        ((BAD, {}), BAD, ALL_FAIL, {}, True),
        ((BAD, {}), BAD, {"failing_keys": None}, {}, True),
        ((BAD, {}), NONE_YET, NONE_YET, {}, True),
        ((BAD, {}), {"calls": 2, "failed_calls": 2, "failing_keys": 2}, {}, {}, True),
        ((BAD, {}), None, ALL_FAIL, {}, True),
        ((BAD, {}), {"calls": 200, "inconclusive_calls": 100}, {}, {}, True),
        ((BAD, {}), {"calls": 200, "inconclusive_calls": 99}, {}, {}, False),
        ((BAD, {}), {"calls": 60, "inconclusive_calls": 20}, {}, {}, True),
        ((BAD, {}), failing(1, of=3), {"calls": 3}, {}, True),
        ((BAD, {}), {"calls": 3}, {"calls": 3}, {}, True),
        ((BAD, {}), {}, ALL_FAIL, {}, False),
        ((BAD, {}), {}, {}, {"spec": HOLD | {"minReadySeconds": 86_400}}, True),
        ((BAD, {}), BAD | {"failing_keys": 1}, {}, {}, False),
        ((BAD, {"failing_keys": 10}), BUSY | {"failing_keys": 22}, ALL_FAIL, {}, False),
        ((BAD, {"failing_keys": 10}), BUSY | {"failing_keys": 23}, ALL_FAIL, {}, True),
        ((BAD, {}), BAD | versions(Cart=2), versions(Cart=1), {}, False),
        ((BAD, {}), BAD, {}, {"spec": {"rollingUpdate": {"holdOnErrors": False}}}, False),
        ((BAD, {}), BAD, {}, SKIPPED, False),
        ((DOWN, UP), DOWN, DOWN, {}, True),
        ((DOWN, UP), UP | NONE_YET, UP, {}, False),
        ((DOWN, UP), UP | ALL_FAIL, ALL_FAIL, {}, True),
        ((NONE_YET, {}, RESTARTED["last_exit"]), ALL_FAIL, ALL_FAIL, {}, True),
        ((NONE_YET, {}, RESTARTED["last_exit"]), {"calls": 1}, {}, {}, False),
    ],
)
def test_only_the_new_pods_success_or_a_user_ends_a_hold(began, new, old, changes, lasts):
    status = {"clusterID": UID, "roll": status_with(*began)}
    later = status_with(new, old, status=status, **changes)
    assert (later.get("cause") == "Errors", "errorHold" in later) == (lasts, lasts)


@pytest.mark.parametrize(
    ("new", "old_calls", "needed"),
    [(failing(3, of=4), 10_000, 60), (failing(3, of=4), 40, 20), (failing(5, of=14), 0, 7)],
)
def test_a_hold_names_the_calls_that_end_it_which_the_same_traffic_reaches(new, old_calls, needed):
    held = status_with(new, {"calls": old_calls})
    assert held["errorHold"]["callsMin"] == needed
    assert f" {needed} " in held["reason"]
    assert after(held, {"calls": needed - 1}, {}) == held
    assert "errorHold" not in after(held, {"calls": needed}, {})


@pytest.mark.parametrize("hot", [0, 1])
def test_a_hot_key_at_an_old_pod_does_not_keep_a_recovered_release_held(hot):
    def roll(new, **more):
        reports = {0: {"calls": 40}, 1: {"calls": 40}, 2: new} | {hot: {"calls": 600}}
        sidecars = {f"orders-{n}": sidecar(n, **failing(0, of=0) | x) for n, x in reports.items()}
        pods = (pod(0, revision="old"), pod(1, revision="old"), pod(2))
        return plan_rolling(state(pods=pods, sidecars=sidecars, spec=HOLD, **more)).status

    held = roll(failing(10, of=40))
    assert held["errorHold"]["callsMin"] == 20
    assert "errorHold" not in roll({"calls": 40}, status={"clusterID": UID, "roll": held})


@pytest.mark.parametrize(("usual_percent", "bad_percent"), [(0, 10), (0, 33), (10, 30), (30, 70)])
def test_the_same_share_of_failures_ends_no_hold_at_any_traffic(usual_percent, bad_percent):
    held = status_with(failing(bad_percent, of=100), failing(usual_percent, of=100))
    for calls in range(0, 120, 5):
        usual, bad = (failing(calls * p // 100, of=calls) for p in (usual_percent, bad_percent))
        assert after(held, bad, usual) == held, calls
        assert ("errorHold" in after(held, usual, usual)) == (calls < 50), calls


@pytest.mark.parametrize("began", [(DOWN, UP), (NONE_YET, {}, RESTARTED["last_exit"])])
def test_calls_that_fail_during_a_hold_for_another_cause_also_outlast_a_quiet_time(began):
    held = after(status_with(*began), BAD | UP, UP)
    assert "errorHold" in after(held, failing(1, of=3) | UP, UP)


def test_the_status_of_a_hold_settles():
    held = after(status_with(BAD, {}), BAD, {})
    assert after(held, BAD, {}) == held


def test_a_hold_lasts_although_no_old_pod_reports_its_versions():
    status = {"clusterID": UID, "roll": status_with(BAD | versions(Cart=2), versions(Cart=2))}
    pods = (pod(0, revision="old"), pod(1, revision="old"), pod(2))
    sidecars = {"orders-2": sidecar(2, **BAD | versions(Cart=2))}
    later = plan_rolling(state(pods=pods, sidecars=sidecars, spec=HOLD, status=status)).status
    assert later["errorHold"] == status["roll"]["errorHold"]


def serving(**spec):
    template = {"spec": {"containers": [{"name": "app", "image": "app:1"}]}}
    harness = Loaded(replicas=5, partitions=10, template=template, **spec)
    settle(harness)
    return harness


def work(harness, passes):
    """Run passes 2 s apart; return the most pods that had left `app:1`, and Helm's verdicts."""
    most, verdicts = 0, []
    for _ in range(passes):
        run(harness)
        harness.tick()
        harness.now_ms += 1_500
        images = [harness.application(each.revision)["image"] for each in harness.pods.values()]
        most = max(most, len(images) - images.count("app:1"))
        verdicts.append(verdict(harness.resource))
    return most, verdicts


@pytest.mark.slow
@pytest.mark.parametrize(
    ("image", "trouble"), [("versioned", ""), ("app:2", "poison"), ("app:2", "outage")]
)
def test_a_good_release_completes_despite_errors(image, trouble):
    harness = serving(minReadySeconds=6, **HOLD)
    harness.has_poison_key, harness.has_outage = trouble == "poison", trouble == "outage"
    harness.set_image(image)
    most, verdicts = work(harness, 60)
    assert (most, verdicts[-1], "Failed" in verdicts) == (5, "Current", False)


def old_applications_fail(harness):
    harness.pods[1].crashed = harness.pods[2].crashed = 12


def lose_quorum(harness):
    for ordinal in range(4):
        harness.pods[ordinal].down = 20
    for _ in range(3):
        work(harness, 2)
        harness.now_ms += 30_000
    harness.pods[1].ending = 1


MEANWHILE = {
    "an outage": lambda harness: setattr(harness, "has_outage", True),
    "a restart of its sidecar": lambda harness: setattr(harness.pods[4], "down", 3),
    "a lost quorum": lose_quorum,
    "an eviction": lambda harness: setattr(harness.pods[1], "ending", 1),
    "its own deletion": lambda harness: setattr(harness.pods[4], "ending", 1),
    "a scale-up": lambda harness: harness.edit(replicas=6),
    "the outage's end": lambda harness: setattr(harness, "has_outage", False),
    "a second bad release": lambda harness: harness.set_image("raising:2"),
    "failing old pods": old_applications_fail,
}


@pytest.mark.slow
@pytest.mark.parametrize("batch", [1, 3])
def test_a_raising_release_keeps_one_pod_whatever_happens_and_is_reverted(batch):
    harness = serving(
        minReadySeconds=6, rollingUpdate={"holdOnErrors": True, "maxUnavailable": batch}
    )
    harness.set_image("raising")
    most, verdicts = work(harness, 25)
    assert (most, verdicts[12], verdicts[-1]) == (1, "InProgress", "Failed")
    for name, happen in MEANWHILE.items():
        happen(harness)
        assert work(harness, 20)[0] == 1, name
        assert harness.status["roll"]["cause"] == "Errors", name
    harness.set_image("app:1")
    assert work(harness, 20)[1][-1] == "Current"


@pytest.mark.slow
def test_an_operator_upgrade_waits_for_a_held_release_and_lets_other_clusters_go_first():
    harness = serving(minReadySeconds=6, **HOLD)
    harness.set_image("raising")
    work(harness, 15)
    held, harness.has_outage = harness.revision, True
    harness.upgrade("parti-sidecar:next")
    assert (work(harness, 5)[0], harness.revision) == (1, held)
    [row] = (row for row in harness.status["conditions"] if row["type"] == "UpToDate")
    assert "holdOnErrors" in row["message"]
    seen = harness.observe(harness.objects(), harness.replies(), live=True)
    for granted in (True, False):
        made = plan(replace(seen, slot=RolloutSlot(granted)), harness.now_ms)
        assert made.rollout == RolloutState(waits=True, ready=False, stalled=granted)
    harness.set_image("app:1")
    settle(harness)
    assert harness.status["template"]["sidecarImage"] == "parti-sidecar:next"


@pytest.mark.slow
@pytest.mark.parametrize("is_paused", [True, False])
def test_a_scale_up_without_room_stays_postponed_while_no_deadline_runs(monkeypatch, is_paused):
    monkeypatch.setattr(waits, "WAITS", (FROZEN, *waits.WAITS))
    harness = serving()
    harness.quota = 5
    harness.edit(replicas=6)
    work(harness, 3)
    harness.set_image("app:2")
    work(harness, 3)
    replicas = set()
    for waits_now in (True, False):
        harness.edit(paused=waits_now and is_paused)
        harness.annotate(FREEZE, "true" if waits_now and not is_paused else None)
        for _ in range(4):
            work(harness, 1)
            harness.now_ms += 60_000 * waits_now
            replicas.add(harness.replicas)
    assert replicas == {5}


@pytest.mark.slow
def test_a_new_row_has_only_the_effects_that_it_declares(monkeypatch):
    def unapproved(seen, _going):
        return "waits for approval" if updated_members(seen) else ""

    row = waits.Wait(
        "Approval", unapproved, waits.Pods.ALL, applies_to_revert=False, can_stall=False
    )
    monkeypatch.setattr(waits, "WAITS", (row, *waits.WAITS))
    harness = serving()
    harness.set_image("app:2")
    work(harness, 12)
    old_applications_fail(harness)
    most, verdicts = work(harness, 25)
    assert (most, set(verdicts)) == (1, {"InProgress"})
    harness.set_image("app:1")
    assert work(harness, 15)[1][-1] == "Current"
