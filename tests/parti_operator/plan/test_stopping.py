"""A stopped roll: what stops it, what it reports, what continues it, and `minReadySeconds`."""

from dataclasses import replace

import pytest

from parti_operator import names
from parti_operator.observed import Intent, NodeState, PodProblem
from parti_operator.plan.rollout.rolling import plan_rolling
from parti_operator.plan.rollout.stopping import RECOVERY_MS
from tests.parti_operator.plan.model_cluster import TICK_MS
from tests.parti_operator.plan.model_harness import Harness
from tests.parti_operator.plan.model_kubernetes import GRACE_TICKS, STATEFUL_SET
from tests.parti_operator.plan.model_operator import run, settle
from tests.parti_operator.plan.model_scheduler import Scheduler
from tests.parti_operator.plan.observations import ago, member, pod, state

REFUSAL = PodProblem("FailedCreate", "violates PodSecurity")


def work(harness, passes=12, *, after_ms=0):
    harness.now_ms += after_ms
    for _ in range(passes):
        run(harness)
        harness.tick()


def updated(harness):
    return sorted(o for o, each in harness.pods.items() if each.revision == harness.revision)


@pytest.fixture
def harness():
    made = Harness(replicas=3)
    settle(made)
    return made


@pytest.fixture
def stopped(harness):
    """A cluster whose last pod has a revision without a worker."""
    harness.set_image("bad")
    work(harness)
    work(harness, 4, after_ms=harness.spec.timeouts.failure_ms)
    assert (harness.status["roll"]["stopped"]["pod"], updated(harness)) == ("orders-2", [2])
    return harness


@pytest.mark.slow
def test_pods_that_are_created_without_the_operator_get_the_revision_that_served(stopped):
    stopped.pods[1].ending = 1
    for _ in range(6):
        stopped.tick()
    assert (updated(stopped), stopped.is_ready(stopped.pods[1])) == ([2], True)


@pytest.mark.slow
def test_a_recovered_pod_continues_the_roll_once_it_has_stayed_healthy(stopped):
    stopped.bad_images.clear()
    stopped.pods[2].broken = False
    work(stopped, RECOVERY_MS // TICK_MS - 4)
    assert updated(stopped) == [2]
    assert stopped.cluster.owned(stopped.pods[2].disk.member_id)
    settle(stopped)
    assert updated(stopped) == [0, 1, 2]


@pytest.mark.slow
def test_a_revision_whose_pod_is_gone_is_tried_on_one_pod_again_later(stopped):
    stopped.pods[2].ending = 1
    work(stopped)
    assert (updated(stopped), "stopped" in stopped.status["roll"]) == ([], True)
    work(stopped, after_ms=stopped.spec.timeouts.failure_ms)
    assert updated(stopped) == [2]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("is_proven", "expected"), [(False, [4]), (True, [1, 3, 4])], ids=["only", "second"]
)
def test_a_new_pod_that_terminates_on_a_dead_node_holds_only_an_unproven_revision(
    is_proven, expected
):
    harness = Harness(replicas=5, voters=5, nodes=5, minReadySeconds=30)
    harness.scheduler = Scheduler(reads_nodes=False)
    settle(harness)
    harness.set_image("app:2")
    work(harness, 15)
    if is_proven:
        work(harness, 15, after_ms=30_000)
    dying = harness.pods[updated(harness)[0]]
    dying.sick = True  # so that only its overdue termination shows the loss of the node
    work(harness, 1)
    harness.nodes[dying.node] = NodeState.UNREACHABLE
    work(harness, 4)
    assert dying.ending is not None
    harness.pods[1].broken = True
    work(harness, 12 + GRACE_TICKS)  # within its grace period, the dying pod may yet be recreated
    assert updated(harness) == expected

    work(harness, after_ms=150_000)
    assert ("stopped" in harness.status["roll"]) != is_proven
    harness.edit(minReadySeconds=0)
    harness.set_image("app:3")
    work(harness, 40)
    assert updated(harness) == sorted(harness.pods.keys() - {dying.ordinal})


@pytest.mark.parametrize(
    ("other", "stops"), [({}, False), ({"ready": False}, True), ({"revision": "old"}, True)]
)
def test_a_lost_node_stops_only_a_revision_that_is_healthy_on_no_other_pod(other, stops):
    pods = (pod(0, revision="old"), pod(1, **other), pod(2, ready=False, node_is_silent=True))
    made = plan_rolling(state(pods=pods, nodes=None))
    assert (made.status["phase"], bool(made.stalled)) == ("Waiting", stops)


@pytest.mark.slow
def test_the_annotation_lets_a_user_give_the_revision_to_a_pod(stopped):
    stopped.annotate(names.SKIP_DRAIN_CHECK_ANNOTATION, "true")
    work(stopped, 4)
    assert updated(stopped) == [2]
    stopped.pods[1].ending = 1
    work(stopped, 4)
    assert updated(stopped) == [1, 2]


@pytest.mark.slow
def test_a_second_bad_revision_takes_the_same_pod_although_the_others_fail(stopped):
    for ordinal in (0, 1):
        stopped.pods[ordinal].crashed = 100
    stopped.set_image("bad:2")
    work(stopped)
    assert updated(stopped) == [2]


@pytest.mark.slow
def test_a_good_revision_repairs_a_cluster_whose_pods_are_all_broken(stopped):
    for each in stopped.pods.values():
        each.broken = True
    stopped.set_image("app:2")
    settle(stopped)
    assert updated(stopped) == [0, 1, 2]


@pytest.mark.slow
def test_the_only_pod_keeps_its_fallback_and_that_revision_keeps_its_settings():
    harness = Harness(replicas=1)
    settle(harness)
    harness.edit(timeouts={**harness.resource["spec"]["timeouts"], "drain": "7s"})
    settle(harness)
    harness.edit(timeouts={**harness.resource["spec"]["timeouts"], "drain": "8s"})
    harness.set_image("bad")
    work(harness, 20)
    harness.edit(replicas=3)
    work(harness)
    assert updated(harness) == [0]
    assert harness.pods[1].config_map in {key.name for key in harness.children}


@pytest.mark.slow
def test_a_stateful_set_with_on_delete_gets_a_fallback_before_its_next_template(harness):
    first = harness.current_revision
    harness.set_image("app:2")
    settle(harness)
    served, harness.current_revision = harness.revision, first
    harness.children[STATEFUL_SET]["spec"]["updateStrategy"] = {"type": "OnDelete"}
    harness.controller_lags = True
    harness.set_image("bad")
    work(harness)
    assert harness.status["roll"]["fallback"]["revision"] == served


@pytest.mark.slow
def test_pods_that_are_added_with_the_first_fallback_never_get_the_first_revision(harness):
    first = harness.current_revision
    harness.set_image("app:2")
    settle(harness)
    harness.current_revision = first
    harness.children[STATEFUL_SET]["spec"]["updateStrategy"] = {"type": "OnDelete"}
    harness.edit(replicas=5)
    work(harness, 1)
    assert updated(harness) == [0, 1, 2, 3, 4]
    settle(harness)
    assert harness.current_revision == harness.revision


class Refusing(Harness):
    """A model that creates no pod of the revisions in `refused`, as a quota or a policy can."""

    refused = ()

    def _start_pod(self, ordinal):
        revision = self.revision if self._partition() is None else self.current_revision
        if revision not in self.refused:
            super()._start_pod(ordinal)

    def observe(self, objects, replies, *, live):
        seen = super().observe(objects, replies, live=live)
        missing = (o for o in range(self.replicas) if o not in self.pods) if self.refused else ()
        return replace(seen, refused_pods={f"orders-{ordinal}": REFUSAL for ordinal in missing})


@pytest.fixture(params=["evicted", "added"])
def refusing(request):
    """A cluster that lacks a pod, because Kubernetes now refuses the revision that has served."""
    made = Refusing(replicas=3)
    settle(made)
    made.refused = (made.revision,)
    if request.param == "evicted":
        made.pods[1].ending = 1
    else:
        made.edit(replicas=4)
    work(made)
    assert len(made.pods) == made.replicas - 1
    return made


@pytest.mark.slow_cases
def test_a_corrected_template_reaches_a_pod_that_kubernetes_has_refused(refusing):
    refusing.set_image("app:2")
    settle(refusing)
    assert updated(refusing) == list(range(refusing.replicas))


@pytest.mark.slow_cases
def test_a_refused_pod_does_not_get_a_revision_that_has_stopped_the_roll(refusing):
    refusing.set_image("bad")
    work(refusing)
    work(refusing, 4, after_ms=refusing.spec.timeouts.failure_ms)
    [bad] = updated(refusing)
    refusing.edit(replicas=5)
    work(refusing)
    assert updated(refusing) == [bad]
    refusing.pods[bad].ending = 1
    work(refusing)
    assert updated(refusing) == []


def test_a_pod_that_kubernetes_refuses_to_create_stops_the_roll():
    status = {"clusterID": state().cluster_id, "roll": {"phase": "Restarting", "pod": "orders-2"}}
    pods = (pod(0, revision="old"), pod(1, revision="old"))
    refused = {"orders-2": REFUSAL}
    made = plan_rolling(state(pods=pods, status=status, refused_pods=refused))
    assert made.status.get("stopped") == {"pod": "orders-2", "cause": str(refused["orders-2"])}


@pytest.mark.parametrize(("waited_ms", "stays"), [(29_000, True), (30_000, False)])
def test_a_drain_is_lifted_when_the_wait_for_another_old_pod_lasts(waited_ms, stays):
    roll = {"phase": "Waiting", "pod": "orders-2", "lastProgress": ago(waited_ms)}
    members = [member(0), member(1, last_heard_ms=9_000), member(2, intent=Intent.DRAIN)]
    seen = state(members=members, pods=tuple(pod(o, revision="old") for o in range(3)))
    seen = type(seen)(replace(seen.observed, status={**seen.status, "roll": roll}), seen.now_ms)
    assert plan_rolling(seen).wanted == ({102: Intent.DRAIN} if stays else {})


@pytest.mark.slow
def test_a_new_pod_serves_for_min_ready_seconds_before_the_next_is_replaced(harness):
    harness.edit(minReadySeconds=60)
    harness.set_image("app:2")
    for expected in ([2], [1, 2], [0, 1, 2]):
        work(harness, 20)
        work(harness, 3, after_ms=40_000)
        assert updated(harness) == expected
        assert harness.cluster.owned(harness.pods[expected[0]].disk.member_id)
        assert "minReadySeconds" in harness.status["roll"]["reason"]
        assert "RollStalled" not in str(harness.status["conditions"])
        harness.now_ms += 20_000
    work(harness, 2)
    assert "roll" not in harness.status
