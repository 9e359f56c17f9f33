"""The status names the init container that a pod waits for, and a long migration is no failure."""

from dataclasses import replace

import pytest

from parti_operator import names
from parti_operator.kube.api import POD
from parti_operator.kube.cache import Cache, ClusterKey
from parti_operator.kube.parsing import pod_seen
from parti_operator.plan import plan
from parti_operator.plan.model.cluster_state import ClusterState
from parti_operator.plan.model.pod_health import failure
from tests.parti_operator.mock_webhooks import template
from tests.parti_operator.plan.observations import NOW_MS, ago, dead, member, pod, quiet

SIDECAR, SINCE = names.SIDECAR_CONTAINER, ago(600_000)


def runs(name, *, started=True):
    return {"name": name, "state": {"running": {"startedAt": SINCE}}, "started": started}


def waits(name):
    return {"name": name, "state": {"waiting": {"reason": "PodInitializing"}}, "started": False}


def has_ended(name):
    return {"name": name, "state": {"terminated": {"exitCode": 0, "finishedAt": ago(1_000)}}}


def observed(early, initialized="False"):
    """Return a cluster whose last pod has these init containers, as the cache has stored it."""
    declared = [
        {"name": name, **({"restartPolicy": "Always"} if name in (SIDECAR, "proxy") else {})}
        for name in (each["name"] for each in early)
    ]
    labels = {"controller-revision-hash": pod(0).revision, names.CLUSTER_LABEL: "orders"}
    conditions = [
        {"type": kind, "status": status, "lastTransitionTime": SINCE}
        for kind, status in (("Initialized", initialized), ("Ready", "False"))
    ]
    metadata = {"name": "orders-2", "namespace": "shop", "uid": "pod-2", "labels": labels}
    status = {"startTime": SINCE, "conditions": conditions, "containerStatuses": [waits("app")]}
    cache = Cache(lambda _: None)
    cache.put(
        POD,
        {
            "metadata": {**metadata, "resourceVersion": "1"},
            "spec": {"nodeName": "node-2", "initContainers": declared},
            "status": {**status, "initContainerStatuses": early},
        },
    )
    [stuck] = cache.of_cluster(ClusterKey("shop", "orders"), POD)
    third = member(2, ready=False, partitions_owned=0) if runs(SIDECAR) in early else dead(2)
    members = [member(0, partitions_owned=32), member(1, partitions_owned=32), third]
    seen = quiet(pods=(pod(0), pod(1), pod_seen(stuck)), members=members)
    return replace(seen, cluster=replace(seen.cluster, template=template()))


# The init containers, the one that the pod waits for, and whether the pod counts as failing.
CASES = {
    "injected before the sidecar": ([runs("agent"), waits(SIDECAR)], "agent", True),
    "injected after the sidecar": ([runs(SIDECAR), runs("agent")], "agent", False),
    "a migration": ([runs(SIDECAR), runs("migrate")], "migrate", False),
    "a migration before the sidecar": ([runs("migrate"), waits(SIDECAR)], "migrate", False),
    "a migration that has just ended": ([has_ended("migrate"), waits(SIDECAR)], "", False),
    "a proxy that does not start": ([runs("proxy", started=False), waits(SIDECAR)], "proxy", True),
    "a proxy that has started": ([runs("proxy"), waits(SIDECAR)], "", True),
    "an agent after a proxy": ([runs("proxy"), runs("agent"), waits(SIDECAR)], "agent", True),
    "a missing volume": ([waits("agent"), waits(SIDECAR)], "", True),
}


@pytest.mark.parametrize(("early", "awaited", "fails"), CASES.values(), ids=CASES)
def test_the_status_names_the_init_container_that_a_pod_waits_for(early, awaited, fails):
    seen = observed(early)
    rows = {row["type"]: row for row in plan(seen, NOW_MS).status["conditions"]}
    for kind in ("Ready", "Progressing"):
        assert rows[kind]["message"].count(f"logs orders-2 -c {awaited}") == bool(awaited), kind
    assert ("a volume" in rows["Ready"]["message"]) == (fails and not awaited)
    assert (rows["Degraded"]["status"] == "True") == fails
    assert bool(failure(ClusterState(seen, NOW_MS), 2, starting=True, overdue=False)) == fails


def test_an_overdue_release_names_the_init_container():
    seen = observed([runs(SIDECAR), runs("agent")])
    assert "-c agent" in failure(ClusterState(seen, NOW_MS), 2, starting=True, overdue=True)


def test_a_proxy_that_restarts_after_the_pods_start_is_not_awaited():
    seen = observed([runs(SIDECAR), runs("proxy", started=False)], initialized="True")
    assert not seen.pods[2].initializing
