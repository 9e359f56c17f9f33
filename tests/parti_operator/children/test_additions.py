"""A pod's stop hooks, readiness path, mounts and anti-affinity."""

from dataclasses import replace

import pytest

from parti_operator import names
from parti_operator.children import disruption_budget, pod_spec_hash, pod_template, stateful_set
from parti_operator.plan.model.cluster_state import ClusterState
from parti_operator.plan.rollout.release import plan_release
from parti_operator.spec import InvalidSpecError
from parti_operator.spec.rules import warnings
from tests.parti_operator.children.sample_applications import HTTP, variables
from tests.parti_operator.children.sample_entities import APP, STORE, shop
from tests.parti_operator.defaults import cluster_spec
from tests.parti_operator.kubernetes_schemas import validate
from tests.parti_operator.placement_rules import RULES, check_affinity
from tests.parti_operator.plan.observations import NOW_MS, observed

GATEWAY = {"port": 8080, "routes": [{"path": "/{key}"}]}
CA = {"name": "ca", "mountPath": "/ca"}
WITH_CA = {
    "spec": {"containers": [APP], "volumes": [{"name": "ca", "secret": {"secretName": "c"}}]}
}


def state(cluster, **changes):
    return ClusterState(replace(observed(), cluster=cluster, **changes), NOW_MS)


def newest(cluster):
    template = plan_release(state(cluster, stateful_set=None)).template
    whole = stateful_set(cluster, 3)
    validate({**whole, "spec": {**whole["spec"], "template": template}})
    return template


def hook_paths(template):
    hooks = {each["name"]: each.get("lifecycle", {}) for each in template["spec"]["containers"]}
    return {name: hook["preStop"]["httpGet"]["path"] for name, hook in hooks.items() if hook}


def sidecar_variables(template):
    return variables(template["spec"]["initContainers"][0])


def probed(probe, **spec):
    app = {**APP, "ports": [{"name": "web", "containerPort": 8080}], "readinessProbe": probe}
    return cluster_spec(template={"spec": {"containers": [app]}}, **(spec or {"gateway": GATEWAY}))


def test_only_the_servers_hook_begins_the_drain() -> None:
    other = {"name": "exporter", "image": "e", "ports": [{"containerPort": 9090}]}
    template = {"spec": {"containers": [other, APP]}}
    made = newest(cluster_spec(template=template, http={**HTTP, "container": "app"}))
    token = sidecar_variables(made)["PARTI_DRAIN_TOKEN"]
    assert hook_paths(made) == {
        "exporter": "/wait-for-drain?pause=true",
        "app": f"/wait-for-drain?begin={token}",
    }
    assert made["metadata"]["annotations"][names.DEFAULT_CONTAINER_ANNOTATION] == "app"


def test_the_token_differs_between_clusters_and_survives_scaling() -> None:
    cluster = cluster_spec(gateway=GATEWAY)
    clusters = [cluster, replace(cluster, replicas=5), replace(cluster, cluster_id="other")]
    first, scaled, other = (hook_paths(pod_template(each)) for each in clusters)
    assert first == scaled != other


def test_a_users_hook_and_default_container_are_kept() -> None:
    hook = {"preStop": {"httpGet": {"path": "/flush", "port": 8080}}}
    annotations = {names.DEFAULT_CONTAINER_ANNOTATION: "other"}
    pod = {"containers": [{**APP, "lifecycle": hook}]}
    made = newest(
        cluster_spec(template={"metadata": {"annotations": annotations}, "spec": pod}, http=HTTP)
    )
    assert hook_paths(made) == {"app": "/flush"}
    assert annotations.items() <= made["metadata"]["annotations"].items()
    assert "PARTI_DRAIN_TOKEN" not in sidecar_variables(made)


@pytest.mark.parametrize("image", ["sidecar:0.15.0", "sidecar:latest", "sidecar@sha256:10"])
def test_a_pinned_image_changes_nothing_else_in_the_pod(image) -> None:
    usual = newest(cluster_spec(http=HTTP))
    usual["spec"]["initContainers"][0]["image"] = image
    assert newest(cluster_spec(http=HTTP, sidecar={"image": image})) == usual


def test_the_token_is_limited_to_the_node_unless_the_user_names_the_addresses() -> None:
    def sources(**sidecar):
        made = newest(cluster_spec(http=HTTP, sidecar=sidecar))
        given = made["spec"]["initContainers"][0]["env"]
        return [each for each in given if each["name"] == "PARTI_DRAIN_SOURCE"]

    assert [each["valueFrom"]["fieldRef"]["fieldPath"] for each in sources()] == ["status.hostIP"]
    own = [{"name": "PARTI_DRAIN_SOURCE", "value": "169.254.7.127"}]
    assert sources(env=own) == own


@pytest.mark.parametrize("mode", [{"gateway": GATEWAY}, {"http": HTTP}])
@pytest.mark.parametrize(
    ("request_", "path"),
    [
        ({"path": "/ready?full=1", "port": 8080}, "/ready?full=1"),
        ({"path": "ready", "port": "web", "scheme": "HTTP"}, "/ready"),
        ({"port": 8080}, "/"),
        ({"port": 9090}, None),
        ({"port": 8080, "scheme": "HTTPS"}, None),
        ({"port": 8080, "path": "/a b"}, None),
        ({"port": 8080, "httpHeaders": [{"name": "Host", "value": "shop"}]}, None),
    ],
)
def test_the_readiness_probe_is_the_health_check_or_causes_a_warning(mode, request_, path) -> None:
    cluster = probed({"httpGet": request_}, **mode)
    assert sidecar_variables(newest(cluster)).get("PARTI_READINESS_PATH") == path
    assert ("healthPath" in str(warnings(cluster))) == (path is None)


@pytest.mark.parametrize(
    "spec",
    [
        {"gateway": {**GATEWAY, "healthPath": "/up"}},
        {"http": HTTP, "sidecar": {"env": [{"name": "PARTI_READINESS_PATH", "value": ""}]}},
        {"http": HTTP, "entities": {"store": STORE}},
        {"replicas": 3},
    ],
)
def test_the_probe_is_not_used_beside_another_check_or_without_a_server(spec) -> None:
    cluster = probed({"httpGet": {"port": 8080}}, **spec)
    assert not sidecar_variables(newest(cluster)).get("PARTI_READINESS_PATH")
    assert not warnings(cluster)


@pytest.mark.parametrize(
    ("call", "path"),
    [
        ({"port": 8080, "service": ""}, "/grpc.health.v1.Health/Check"),
        ({"port": 8080, "service": "carts"}, None),
        ({"port": 9090}, None),
    ],
)
def test_a_grpc_probe_of_the_whole_server_is_the_health_check(call, path) -> None:
    cluster = probed({"grpc": call}, gateway={**GATEWAY, "protocol": "grpc"})
    assert sidecar_variables(newest(cluster)).get("PARTI_READINESS_PATH") == path


def test_the_host_gets_its_url_as_a_file_and_as_a_variable() -> None:
    pod = newest(shop({"volumeMounts": [CA]}, template=WITH_CA))["spec"]
    host = pod["initContainers"][-1]
    own, secret = host["volumeMounts"]
    [volume] = (each["secret"] for each in pod["volumes"] if each["name"] == secret["name"])
    assert (own, volume["secretName"]) == (CA, "shop-db")
    assert "subPath" not in secret, "the kubelet would never update the file"
    [item] = volume["items"]
    assert variables(host)["PARTI_HOST_STORE_FILE"] == f"{secret['mountPath']}/{item['path']}"
    assert {"name": "PARTI_HOST_STORE", "valueFrom": STORE} in host["env"]


def test_mounts_reach_their_container_and_change_the_hash() -> None:
    plain = shop(template=WITH_CA)
    of_sidecar = shop(template=WITH_CA, sidecar={"volumeMounts": [CA]})
    of_host = shop({"volumeMounts": [CA]}, template=WITH_CA)
    assert CA in newest(of_sidecar)["spec"]["initContainers"][0]["volumeMounts"]
    assert len(set(map(pod_spec_hash, (plain, of_sidecar, of_host)))) == 3


@pytest.mark.parametrize(
    ("mount", "field"),
    [({**CA, "name": "parti-tls"}, "name"), ({**CA, "mountPath": "/etc/parti/ca"}, "mountPath")],
)
def test_a_mount_of_an_unknown_volume_or_at_a_reserved_path_is_rejected(mount, field) -> None:
    with pytest.raises(InvalidSpecError, match=rf"spec.entities.volumeMounts\[0\].{field}"):
        shop({"volumeMounts": [mount]}, template=WITH_CA)


@pytest.mark.parametrize(
    ("wanted", "present", "policy"),
    [(3, 3, "IfHealthyBudget"), (1, 3, "IfHealthyBudget"), (1, 1, "AlwaysAllow")],
)
def test_unready_voters_are_protected_from_eviction(wanted, present, policy) -> None:
    budget = disruption_budget(cluster_spec(replicas=wanted), present)
    assert budget["spec"]["unhealthyPodEvictionPolicy"] == policy


@pytest.mark.parametrize(("rules", "is_added"), RULES)
def test_the_anti_affinity_never_competes_with_a_users_rule(rules, is_added) -> None:
    made = newest(cluster_spec(template={"spec": {"containers": [APP], **rules}}))
    check_affinity(made, rules, is_added=is_added)
