"""Converting Kubernetes objects to planner values, including objects with missing fields."""

from typing import Any

import pytest

from parti_operator import names
from parti_operator.children import backup_job, children
from parti_operator.kube import parsing as facts
from parti_operator.kube.api import CONFIG_MAP, KINDS, SERVICE, Object
from parti_operator.observed import ChildKey, NodeState, PodProblem
from parti_operator.spec import parse
from tests.parti_operator.defaults import SIDECAR_IMAGE, particluster


def _metadata(name: str = "orders-1", **more: Any) -> Object:
    return {"name": name, "uid": f"uid-{name}", "resourceVersion": "7", **more}


def _pod(status: Object | None = None, **metadata: Any) -> Object:
    return {
        "metadata": _metadata(**metadata),
        "spec": {"nodeName": "node-1"},
        **({} if status is None else {"status": status}),
    }


def _container(name: str, **fields: Any) -> Object:
    return {"name": name, **fields}


def test_a_new_pod_is_unready_and_has_no_problem() -> None:
    seen = facts.pod_seen({"metadata": _metadata(), "spec": {}})
    assert (seen.name, seen.uid, seen.ordinal) == ("orders-1", "uid-orders-1", 1)
    assert (seen.node, seen.ready, seen.deleting) == ("", False, False)
    assert (seen.problem, seen.sidecar_exit_code) == (None, None)


def test_a_pod_reports_since_when_it_is_ready_and_the_exit_of_a_lasting_container() -> None:
    killed = {"terminated": {"exitCode": 137, "reason": "OOMKilled"}}
    status = {
        "conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": "noon"}],
        "initContainerStatuses": [_container("migrate", state={"terminated": {"exitCode": 0}})],
    }
    seen = facts.pod_seen(_pod(status))
    assert (seen.ready_since, seen.last_exit) == ("noon", "")
    status["containerStatuses"] = [_container("app", lastState=killed)]
    assert facts.pod_seen(_pod(status)).last_exit == "app: it exited with code 137 (OOMKilled)"


def test_a_pod_reports_readiness_revision_node_and_deletion() -> None:
    labels = {"controller-revision-hash": "orders-77", "x": "y"}
    seen = facts.pod_seen(
        _pod(
            {"conditions": [{"type": "Ready", "status": "True"}]},
            labels=labels,
            deletionTimestamp="2026-01-01T00:00:00Z",
        )
    )
    assert (seen.ready, seen.deleting, seen.revision, seen.node) == (
        True,
        True,
        "orders-77",
        "node-1",
    )
    assert seen.labels == labels


@pytest.mark.parametrize(
    ("status", "words"),
    [
        (
            {
                "conditions": [
                    {
                        "type": "PodScheduled",
                        "status": "False",
                        "reason": "Unschedulable",
                        "message": "0/3 nodes are available",
                    }
                ]
            },
            "Unschedulable: 0/3 nodes are available",
        ),
        (
            {
                "containerStatuses": [
                    _container("app", state={"waiting": {"reason": "CrashLoopBackOff"}})
                ]
            },
            "app: CrashLoopBackOff",
        ),
        (
            {
                "initContainerStatuses": [
                    _container(
                        names.SIDECAR_CONTAINER,
                        state={"waiting": {"reason": "ImagePullBackOff", "message": "no such tag"}},
                    )
                ]
            },
            "parti-sidecar: ImagePullBackOff: no such tag",
        ),
        (
            {
                "containerStatuses": [
                    _container("app", state={"waiting": {"reason": "PodInitializing"}})
                ]
            },
            "",
        ),
        ({"phase": "Failed", "reason": "Evicted", "message": "disk"}, "Evicted: disk"),
        ({"phase": "Running", "containerStatuses": [_container("app", state={"running": {}})]}, ""),
    ],
)
def test_a_pods_problem_is_read_from_its_status(status: Object, words: str) -> None:
    assert str(facts.pod_seen(_pod(status)).problem or "") == words


def test_an_unschedulable_pod_has_the_conditions_transition_time() -> None:
    moment = "2026-01-01T00:00:00Z"
    row = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable"}
    problem = facts.pod_seen(_pod({"conditions": [{**row, "lastTransitionTime": moment}]})).problem
    assert problem == PodProblem("Unschedulable", since=moment)


@pytest.mark.parametrize(
    ("ready", "started", "since"),
    [
        ("False", True, "2026-01-01T00:05:00Z"),
        ("False", False, ""),  # its startup probe waits
        ("True", True, ""),
    ],
)
def test_unready_since_is_the_start_of_the_last_container(
    ready: str, *, started: bool, since: str
) -> None:
    """The Ready condition is as old as the pod, so its transition time alone is too early."""
    running = {"running": {"startedAt": "2026-01-01T00:05:00Z"}}
    row = {"type": "Ready", "status": ready, "lastTransitionTime": "2026-01-01T00:00:00Z"}
    app = _container("app", state=running, started=started)
    assert facts.pod_seen(
        _pod({"conditions": [row], "containerStatuses": [app]})
    ).unready_since == (since)


@pytest.mark.parametrize(
    ("states", "runs"), [([], False), (["running"], True), (["running", "waiting"], False)]
)
def test_the_application_runs_only_if_all_its_containers_do(
    states: list[str], *, runs: bool
) -> None:
    containers = [_container(state, state={state: {}}) for state in states]
    assert facts.pod_seen(_pod({"containerStatuses": containers})).application_runs == runs


def test_a_crash_loop_is_described_by_its_exit_code() -> None:
    """The kubelet's message changes with every restart: back-off 10s, 20s, 40s."""
    waiting = {"reason": "CrashLoopBackOff", "message": "back-off 40s restarting failed container"}
    ended = {"terminated": {"exitCode": 137, "reason": "OOMKilled"}}
    app = _container("app", state={"waiting": waiting}, lastState=ended)
    problem = facts.pod_seen(_pod({"containerStatuses": [app]})).problem
    assert str(problem) == "app: CrashLoopBackOff: it exited with code 137 (OOMKilled)"


@pytest.mark.parametrize(
    ("state", "since"),
    [
        ({"waiting": {"reason": "PodInitializing"}}, "2026-01-01T00:00:00Z"),
        ({"waiting": {"reason": "ContainerCreating"}}, "2026-01-01T00:00:00Z"),
        ({"waiting": {"reason": "CrashLoopBackOff"}}, ""),
        ({"running": {}}, ""),
    ],
)
def test_creating_since_is_set_only_while_the_sidecar_is_being_created(
    state: Object, since: str
) -> None:
    """Other containers wait with `PodInitializing` even when the sidecar already runs."""
    status = {
        "startTime": "2026-01-01T00:00:00Z",
        "initContainerStatuses": [_container(names.SIDECAR_CONTAINER, state=state)],
        "containerStatuses": [_container("app", state={"waiting": {"reason": "PodInitializing"}})],
    }
    assert facts.pod_seen(_pod(status)).creating_since == since


def test_creating_since_restarts_after_a_node_reboot() -> None:
    state = {"waiting": {"reason": "PodInitializing"}}
    status = {
        "startTime": "2026-01-01T00:00:00Z",
        "initContainerStatuses": [_container(names.SIDECAR_CONTAINER, state=state)],
        "conditions": [
            {"type": "Ready", "status": "False", "lastTransitionTime": "2026-01-02T00:00:00Z"},
            {
                "type": "PodReadyToStartContainers",
                "status": "False",
                "lastTransitionTime": "2026-01-02T00:01:00Z",
            },
        ],
    }
    assert facts.pod_seen(_pod(status)).creating_since == "2026-01-02T00:01:00Z"


def test_an_image_that_cannot_be_pulled_has_one_reason() -> None:
    for reason in ("ErrImagePull", "ImagePullBackOff"):
        app = _container("app", state={"waiting": {"reason": reason}})
        problem = facts.pod_seen(_pod({"containerStatuses": [app]})).problem
        assert problem == PodProblem("ImagePullBackOff", container="app")


@pytest.mark.parametrize(
    ("sidecar", "code"),
    [
        ({}, None),
        ({"state": {"running": {}}}, None),
        ({"state": {"terminated": {"exitCode": 3}}}, 3),
        ({"state": {"running": {}}, "lastState": {"terminated": {"exitCode": 3}}}, None),
        ({"state": {"waiting": {}}, "lastState": {"terminated": {"exitCode": 3}}}, 3),
    ],
)
def test_the_exit_code_is_set_only_while_the_sidecar_is_down(
    sidecar: Object, code: int | None
) -> None:
    statuses = [_container("app"), _container(names.SIDECAR_CONTAINER, **sidecar)]
    assert facts.pod_seen(_pod({"initContainerStatuses": statuses})).sidecar_exit_code == code


@pytest.mark.parametrize(
    ("status", "address"),
    [
        ({}, ""),
        ({"podIP": "10.1.2.3", "phase": "Running"}, "10.1.2.3:5102"),
        ({"podIP": "fd00::7", "phase": "Running"}, "[fd00::7]:5102"),
        ({"podIP": "10.1.2.3", "phase": "Failed"}, ""),
    ],
)
def test_a_pod_has_an_address_only_while_it_has_an_ip_and_has_not_terminated(
    status: Object, address: str
) -> None:
    assert facts.pod_address(_pod(status), 5102) == address


def _stateful_set(**status: Any) -> Object:
    template = {
        "metadata": {"name": names.DATA_VOLUME},
        "spec": {"resources": {"requests": {"storage": "5Gi"}}},
    }
    return {
        "metadata": _metadata("orders", generation=4),
        "spec": {"replicas": 3, "volumeClaimTemplates": [template]},
        "status": status,
    }


def test_a_stateful_set_is_converted() -> None:
    seen = facts.stateful_set_seen(_stateful_set(observedGeneration=4, updateRevision="orders-9"))
    assert (seen.uid, seen.resource_version, seen.replicas) == ("uid-orders", "7", 3)
    assert (seen.update_revision, seen.claim_size) == ("orders-9", "5Gi")


def test_a_revision_of_an_older_template_does_not_count() -> None:
    seen = facts.stateful_set_seen(_stateful_set(observedGeneration=3, updateRevision="orders-9"))
    assert seen.update_revision == ""


def test_a_stateful_set_without_disks_or_status() -> None:
    seen = facts.stateful_set_seen({"metadata": _metadata("orders", generation=1), "spec": {}})
    assert (seen.update_revision, seen.claim_size, seen.replicas) == ("", "", 1)


def test_a_claim_is_converted() -> None:
    seen = facts.claim_seen(
        "orders",
        {
            "metadata": _metadata(
                "parti-data-orders-2",
                labels={names.CLUSTER_ID_LABEL: "abc"},
                annotations={"volume.kubernetes.io/selected-node": "node-3"},
            ),
            "spec": {"resources": {"requests": {"storage": "1Gi"}}},
            "status": {"phase": "Bound"},
        },
    )
    assert seen is not None
    assert (seen.ordinal, seen.cluster_id, seen.size, seen.node) == (2, "abc", "1Gi", "node-3")
    assert seen.bound
    assert not seen.deleting


@pytest.mark.parametrize("status", [None, {}, {"phase": "Pending"}])
def test_a_claim_without_a_volume_is_not_bound(status: Object | None) -> None:
    claim = {"metadata": _metadata("parti-data-orders-2"), "spec": {}, "status": status}
    seen = facts.claim_seen("orders", claim)
    assert seen is not None
    assert not seen.bound


@pytest.mark.parametrize("name", ["other-orders-2", "parti-data-orders", "parti-data-orders-x"])
def test_other_claims_with_the_clusters_label_are_left_alone(name: str) -> None:
    assert facts.claim_seen("orders", {"metadata": _metadata(name), "spec": {}}) is None


@pytest.mark.parametrize(
    ("node", "state"),
    [
        ({"status": {"conditions": [{"type": "Ready", "status": "True"}]}}, NodeState.READY),
        (
            {"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}},
            NodeState.UNREACHABLE,
        ),
        ({}, NodeState.UNREACHABLE),
        (
            {
                "spec": {
                    "taints": [{"key": "node.kubernetes.io/out-of-service", "effect": "NoExecute"}]
                }
            },
            NodeState.OUT_OF_SERVICE,
        ),
        (
            {
                "spec": {"taints": [{"key": "node.kubernetes.io/unreachable"}]},
                "status": {"conditions": [{"type": "Ready", "status": "True"}]},
            },
            NodeState.READY,
        ),
    ],
)
def test_a_nodes_state_follows_its_ready_condition_and_taints(
    node: Object, state: NodeState
) -> None:
    labels = {"topology.kubernetes.io/zone": "west"}
    seen = facts.node_seen({"metadata": _metadata("node-1", labels=labels), **node})
    assert (seen.name, seen.zone, seen.state) == ("node-1", "west", state)


def _owned(name: str, *owners: Object) -> Object:
    return {"metadata": _metadata(name, ownerReferences=list(owners))}


def test_children_are_the_objects_controlled_by_the_clusters_uid() -> None:
    mine = {"uid": "me", "controller": True}
    former = {"uid": "former-me", "controller": True}
    listed = {"uid": "me"}
    found = [
        (SERVICE, _owned("a", mine)),
        (SERVICE, _owned("b", former)),
        (CONFIG_MAP, _owned("c", listed)),
        (CONFIG_MAP, {"metadata": _metadata("d")}),
    ]
    own, foreign = facts.sort_children("me", found)
    assert list(own) == [ChildKey("Service", "a")]
    assert foreign == (
        ChildKey("Service", "b"),
        ChildKey("ConfigMap", "c"),
        ChildKey("ConfigMap", "d"),
    )


def test_possible_children_lists_every_child() -> None:
    backup = {"schedule": "@daily", "claimName": "backups"}
    spec = parse(particluster(networkPolicy={"enabled": True}, backup=backup), SIDECAR_IMAGE)
    made = children(spec, replicas=3, optional_kinds={"PodMonitor"}, tls_mode="require")
    possible = set(facts.possible_children("orders", spec.child_names))
    made.append(backup_job(spec, spec.backup, ""))
    assert {(KINDS[child["kind"]], child["metadata"]["name"]) for child in made} == possible
