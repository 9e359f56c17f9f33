"""`kubectl parti wait` returns only when the status and the pods match the current spec."""

from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from parti_cli.errors import CliError
from parti_cli.kube import rollout
from parti_cli.kube.kubectl import PARTI_CLUSTERS, Kubectl
from parti_cli.plugin import plugin

STABLE = {
    "Ready": ("True", "Serving"),
    "Progressing": ("False", "Stable"),
    "Degraded": ("False", "AsExpected"),
    "Paused": ("False", "NotPaused"),
}
HELD = {"Progressing": ("False", "Held")}


def objects(
    observed=2, set_observed=5, revision="new", replicas=1, ready="True", ending=None, **conditions
):
    rows = [
        {"type": kind, "status": status, "reason": reason}
        for kind, (status, reason) in (STABLE | conditions).items()
    ]
    labels = {"controller-revision-hash": revision}
    pod = {
        "metadata": {"name": "orders-0", "labels": labels, "deletionTimestamp": ending},
        "status": {"conditions": [{"type": "Ready", "status": ready}]},
    }
    return {
        PARTI_CLUSTERS: {
            "metadata": {"generation": 2},
            "spec": {"replicas": replicas},
            "status": {"observedGeneration": observed, "conditions": rows, "selector": "a=b"},
        },
        "statefulsets.apps": {
            "metadata": {"generation": 5},
            "status": {"observedGeneration": set_observed, "updateRevision": "new"},
        },
        "pods": {"items": [pod]},
    }


def upgrading(operator="new", cluster="new", pinned=None, waits_for=None):
    """Return ready objects in an upgrade, with the sidecar images of the operator and the pods."""
    found = objects()
    resource = found[PARTI_CLUSTERS]
    resource["spec"]["sidecar"] = {"image": pinned}
    resource["status"] |= {"operator": "system/parti", "template": {"sidecarImage": cluster}}
    condition = {"type": "UpToDate", "status": str(waits_for is None), "reason": "WaitsForTurn"}
    resource["status"]["conditions"].append({**condition, "message": f"a slot: {waits_for}"})
    variables = [{"name": "PARTI_OPERATOR_SIDECAR_IMAGE", "value": operator}]
    deployment = {"spec": {"template": {"spec": {"containers": [{"env": variables}]}}}}
    return found | {"deployments.apps": deployment if operator else "Error from server (Forbidden)"}


@pytest.fixture
def wait(monkeypatch):
    """Run the command on virtual time against one state per second; the last state persists."""

    def run(*states):
        slept = []
        clock = SimpleNamespace(monotonic=lambda: sum(slept), sleep=slept.append)
        monkeypatch.setattr(rollout, "time", clock)

        def get(_kubectl, kind, *_):
            answer = states[min(len(slept), len(states) - 1)][kind]
            if isinstance(answer, str):
                raise CliError(answer)
            return answer

        monkeypatch.setattr(Kubectl, "get", get)
        return CliRunner().invoke(plugin, ["wait", "orders", "--timeout=10s"]), len(slept)

    return run


@pytest.mark.parametrize(
    ("before", "shown"),
    [
        (objects(observed=1), "generation 2"),
        (objects(observed=1, **HELD), "generation 2"),
        (objects(Progressing=("True", "RollingUpdate")), "RollingUpdate\n"),
        (objects(Ready=("False", "PartitionsUnowned")), "PartitionsUnowned"),
        (objects(set_observed=4), "StatefulSet controller"),
        (objects(revision="old"), "older revision: orders-0"),
        (objects(replicas=2), "not ready: orders-1"),
        (objects(ready="False"), "not ready: orders-0"),
        (objects(ending="2026-01-01T00:00:00Z"), "not ready: orders-0"),
        (objects(Degraded=("True", "DatabaseUnavailable")), "DatabaseUnavailable"),
        (upgrading(cluster="old"), "has not begun to roll out new"),
        (upgrading(operator=None, waits_for="held up by shop/carts"), "shop/carts"),
    ],
)
def test_wait_outlasts_each_incomplete_state(wait, before, shown):
    result, polls = wait(before, before, objects())
    assert (result.exit_code, polls) == (0, 2), result.output
    assert result.stderr.count(shown) == 1


@pytest.mark.parametrize(
    "state",
    [
        upgrading(),
        upgrading(cluster="old", pinned="old"),
        upgrading(cluster="old", operator=None),
    ],
    ids=["upgraded", "pinned image", "operator not readable"],
)
def test_an_upgrade_that_is_not_coming_is_not_awaited(wait, state):
    result, polls = wait(state)
    assert (result.exit_code, polls) == (0, 0), result.output


@pytest.mark.parametrize("reason", ["WorkerFrozen", "WorkerLost"])
def test_a_missing_worker_is_awaited_only_while_partitions_have_no_owner(wait, reason):
    unowned = objects(Degraded=("True", reason), Ready=("False", "PartitionsUnowned"))
    result, polls = wait(unowned, objects(Degraded=("True", reason)))
    assert (result.exit_code, polls) == (0, 1), result.output


def test_a_failed_read_of_the_operator_is_no_success(wait):
    result, _ = wait(upgrading(cluster="old") | {"deployments.apps": "connection refused"})
    assert (result.exit_code, "connection refused" in result.stderr) == (1, True)


def test_a_timeout_names_what_degrades_the_cluster(wait):
    stuck = objects(Progressing=("True", "RollingUpdate"), Degraded=("True", "ImagePullBackOff"))
    result, polls = wait(stuck)
    assert (result.exit_code, polls) == (1, 10)
    assert "after 10 s: ImagePullBackOff" in result.stderr


@pytest.mark.parametrize(("kind", "reason"), [("Paused", "Paused"), ("Degraded", "InvalidSpec")])
def test_a_cluster_on_hold_fails_at_once(wait, kind, reason):
    result, polls = wait(objects(**HELD, **{kind: ("True", reason)}))
    assert (result.exit_code, polls) == (1, 0)
    assert reason in result.stderr


def test_disabled_rollouts_are_recognized_whatever_the_message_says(wait):
    found = upgrading(cluster="old", waits_for="other words")
    assert wait(found)[0].exit_code != 0
    found[PARTI_CLUSTERS]["status"]["rolloutsDisabled"] = True
    assert wait(found)[0].exit_code == 0
