"""Releases in the model, with pods that give up their partitions by the sidecar's real rules."""

from dataclasses import replace

import pytest

from parti_operator.children import pod_template
from parti_shard.owner.health_failover import Failure, HealthFailover
from tests.parti_operator.defaults import cluster_spec
from tests.parti_operator.kstatus import verdict
from tests.parti_operator.plan.model_harness import Harness
from tests.parti_operator.plan.model_operator import run, settle

pytestmark = pytest.mark.slow

DOWN = Failure("database", "no route")
WORKER = 1


class Checked(Harness):
    """Each pod's worker reports a check at every tick, and `fails(pod)` is its outcome."""

    def __init__(self, **spec):
        self.health, self.fails = {}, lambda _pod: False
        super().__init__(timeouts={"failure": "10m"}, **spec)
        settle(self)
        self.operate(10)

    def image(self, pod):
        return self.templates[pod.revision]["spec"]["containers"][0]["image"]

    def having(self, image):
        return [pod for pod in self.pods.values() if self.image(pod) == image]

    def operate(self, seconds):
        for _ in range(2 * seconds):
            run(self)
            self.tick()

    def tick(self):
        running = [pod for pod in self.pods.values() if self.is_running(pod)]
        for pod in running:
            self._health(pod).reported(WORKER, DOWN if self.fails(pod) else None, 1, self.now_ms)
        for pod in running:
            others = [self._health(each) for each in running if each is not pod]
            answers = [each.own_answer(self.now_ms, can_own=True) for each in others]
            self._health(pod).tick(self.now_ms, unowned=False)
            self._health(pod).answered(answers, self.now_ms)
        super().tick()

    def _health(self, pod):
        if pod.uid not in self.health:
            self.health[pod.uid] = HealthFailover(4_000)
            self.health[pod.uid].worker_attached(WORKER, self.now_ms, has_checks=True)
        return self.health[pod.uid]

    def processes(self):
        given_up = {p.name for p in self.pods.values() if not self._health(p).takes_partitions}
        found = super().processes()
        return [replace(each, worker=each.worker and each.name not in given_up) for each in found]

    def _sidecar_seen(self, process):
        (health,) = (self._health(pod) for pod in self.pods.values() if pod.name == process.name)
        failure = health.given_up_for or health.failure
        return replace(
            super()._sidecar_seen(process),
            failed_check=f"{failure.check}: {failure.problem}" if failure else "",
            unhealthy=bool(health.unhealthy_check(self.now_ms)),
        )


@pytest.mark.parametrize("holds", [False, True], ids=["", "holdOnErrors"])
@pytest.mark.parametrize(
    "when",
    [
        "from its start",
        "while it serves",
        pytest.param("once it has served", marks=pytest.mark.long),
    ],
)
def test_a_release_whose_check_fails_gets_one_pod(when, holds):
    # As for a crash, only `minReadySeconds` catches a pod that works at first.
    min_ready_s = 0 if when == "from its start" else 10
    cluster = Checked(
        replicas=3, rollingUpdate={"holdOnErrors": holds}, minReadySeconds=min_ready_s
    )
    served = set()

    def fails(pod):
        if when == "while it serves":
            served.discard(pod.uid)
        if cluster._owned(pod) or when == "from its start":
            served.add(pod.uid)
        return cluster.image(pod) == "unwell" and pod.uid in served

    cluster.fails = fails
    cluster.set_image("unwell")
    for _ in range(60):
        cluster.operate(1)
        assert len(cluster.having("unwell")) <= 1
        assert all(cluster.cluster.owners)
    (pod,) = cluster.having("unwell")
    assert cluster.health[pod.uid].failovers > 0
    assert verdict(cluster.resource) == "Failed"
    assert "no route" in cluster.status["roll"]["stopped"]["cause"]


@pytest.mark.parametrize("holds", [False, True], ids=["", "holdOnErrors"])
@pytest.mark.parametrize("sick", [{1}, {0}, {0, 1, 2}], ids=["follower", "leader", "all"])
def test_old_pods_whose_checks_fail_do_not_block_the_release_that_repairs_them(sick, holds):
    cluster = Checked(replicas=3, rollingUpdate={"holdOnErrors": holds})
    cluster.fails = lambda pod: pod.ordinal in sick and cluster.image(pod) != "repaired"
    cluster.operate(10)
    idle = {pod.ordinal for pod in cluster.pods.values() if not cluster._owned(pod)}
    assert idle == (sick if len(sick) == 1 else set())
    cluster.set_image("repaired")
    settle(cluster)
    assert len(cluster.having("repaired")) == 3
    assert verdict(cluster.resource) == "Current"


ENTITIES = {"store": {"secretKeyRef": {"name": "database", "key": "url"}}}
VARIABLE = "PARTI_UNHEALTHY_FAILOVER_MS"


@pytest.mark.parametrize(
    ("spec", "values"),
    [
        ({}, ["4000"]),
        ({"timeouts": {"unhealthyFailover": "9s"}}, ["9000"]),
        ({"timeouts": {"unhealthyFailover": "0s"}}, ["0"]),
        ({"sidecar": {"env": [{"name": VARIABLE, "value": "5s"}]}}, ["5s"]),
        ({"http": {"port": 8080}, "entities": ENTITIES}, ["4000"]),
        ({"http": {"port": 8080}}, []),
    ],
)
def test_the_sidecar_gets_the_field_or_its_default(spec, values):
    variables = pod_template(cluster_spec(**spec))["spec"]["initContainers"][0]["env"]
    assert [row["value"] for row in variables if row["name"] == VARIABLE] == values


def test_removing_the_defaults_from_a_manifest_replaces_no_pod():
    given = {"timeouts": {"unhealthyFailover": "4s"}, "rollingUpdate": {"holdOnErrors": True}}
    assert pod_template(cluster_spec(**given)) == pod_template(cluster_spec())
