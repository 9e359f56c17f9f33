"""The options of `spec.service`, the pause of its containers, and fractional resources."""

from dataclasses import replace

import pytest

from parti_operator import names
from parti_operator.children import client_service, pod_spec_hash, pod_template, stateful_set
from parti_operator.plan.model.cluster_state import ClusterState
from parti_operator.plan.rollout.release import plan_release
from parti_operator.spec import InvalidSpecError
from tests.parti_operator.defaults import cluster_spec
from tests.parti_operator.kubernetes_schemas import validate
from tests.parti_operator.plan.observations import NOW_MS, observed

PAUSE = "/wait-for-drain?pause=true"
OWN_HOOK = {"preStop": {"sleep": {"seconds": 1}}}
TEMPLATE = {
    "spec": {
        "initContainers": [
            {"name": "migrate", "image": "a", "ports": [{"containerPort": 1}]},
            {
                "name": "proxy",
                "image": "a",
                "restartPolicy": "Always",
                "ports": [{"containerPort": 2}],
            },
        ],
        "containers": [
            {"name": "worker", "image": "a"},
            {"name": "web", "image": "a", "ports": [{"name": "http", "containerPort": 8000}]},
            {"name": "own", "image": "a", "ports": [{"containerPort": 3}], "lifecycle": OWN_HOOK},
        ],
    }
}


def paused_containers(**spec):
    cluster = cluster_spec(template=TEMPLATE, **spec)
    state = ClusterState(replace(observed(), cluster=cluster, stateful_set=None), NOW_MS)
    pod = plan_release(state).template["spec"]
    containers = (*pod["initContainers"], *pod["containers"])
    return {each["name"] for each in containers if PAUSE in str(each.get("lifecycle"))}


@pytest.mark.parametrize(
    ("port", "paused"),
    [
        (None, {"proxy", "web"}),
        ({"port": 80, "targetPort": "http"}, {"web"}),
        ({"port": 8000}, {"web"}),
        ({"port": 80, "targetPort": 2}, {"proxy"}),
        ({"port": 80}, {"worker", "web"}),
    ],
)
def test_containers_behind_the_service_pause_unless_they_have_a_hook(port, paused):
    service = {"ports": [{"name": "web", **port}]} if port else {}
    assert paused_containers(service=service) == paused


def test_an_http_worker_behind_the_service_pauses_too():
    assert "web" in paused_containers(http={"port": 8080, "container": "web"})


def test_the_service_gets_labels_and_policies_and_no_pod_is_replaced():
    policies = {"externalTrafficPolicy": "Local", "ipFamilyPolicy": "PreferDualStack"}
    exposed = {"type": "NodePort", "ports": [{"name": "web", "port": 80}]}
    labels = {"team": "shop", names.CLUSTER_LABEL: "other"}
    cluster = cluster_spec(service={**exposed, **policies, "labels": labels})
    service = client_service(cluster)
    validate(service)
    assert service["spec"].items() >= policies.items()
    assert service["metadata"]["labels"].items() >= {
        ("team", "shop"),
        (names.CLUSTER_LABEL, "orders"),
    }
    assert pod_spec_hash(cluster) == pod_spec_hash(cluster_spec())


def test_an_external_traffic_policy_needs_an_external_service():
    with pytest.raises(InvalidSpecError, match=r"externalTrafficPolicy.*ClusterIP"):
        cluster_spec(service={"externalTrafficPolicy": "Local"})


def test_half_a_processor_is_a_valid_request():
    cluster = cluster_spec(sidecar={"resources": {"requests": {"cpu": 0.5}, "limits": {"cpu": 2}}})
    resources = pod_template(cluster)["spec"]["initContainers"][0]["resources"]
    assert (resources["requests"]["cpu"], resources["limits"]["cpu"]) == ("0.5", 2)
    validate(stateful_set(cluster, 3))


@pytest.mark.parametrize("value", [True, [1], {"cores": 1}])
def test_a_request_that_is_no_quantity_is_refused(value):
    with pytest.raises(InvalidSpecError, match=r"spec\.sidecar\.resources\.requests\.cpu"):
        cluster_spec(sidecar={"resources": {"requests": {"cpu": value}}})
