"""How `spec.entities` adds the entity host to the pods."""

from dataclasses import replace
from typing import Any

import pytest

from parti_host.settings import read_settings
from parti_http1_client.dialling import Endpoint
from parti_operator import names
from parti_operator.children import (
    network_policy,
    pod_monitor,
    pod_spec_hash,
    pod_template,
    stateful_set,
)
from parti_operator.spec import ClusterSpec, InvalidSpecError
from tests.parti_operator.children.sample_applications import HTTP, two, variables
from tests.parti_operator.children.sample_entities import APP, STORE, shop
from tests.parti_operator.defaults import SIDECAR_IMAGE, cluster_spec
from tests.parti_operator.injection.reviews import injected, pod, running
from tests.parti_operator.kubernetes_schemas import validate


def host_of(cluster: ClusterSpec) -> Any:
    return pod_template(cluster)["spec"]["initContainers"][-1]


def test_the_host_is_the_last_native_sidecar_and_alone_gets_the_secret() -> None:
    proxy = {"name": "db-proxy", "image": "p", "restartPolicy": "Always"}
    cluster = shop(template={"spec": {"containers": [APP], "initContainers": [proxy]}})
    validate(stateful_set(cluster, 3))
    made = pod_template(cluster)["spec"]
    (sidecar, _, host), [app] = made["initContainers"], made["containers"]
    assert (host["name"], host["restartPolicy"]) == ("parti-host", "Always")
    assert (host["image"], host["command"]) == (SIDECAR_IMAGE, ["parti-host"])
    assert {"name": "PARTI_HOST_STORE", "valueFrom": STORE} in host["env"]
    assert not {"shop-db", names.DATABASE_VOLUME} & set(str([sidecar, app]).split("'"))
    assert host["startupProbe"]["httpGet"] == {"path": "/healthz", "port": 5107}
    assert "PARTI_WORKER_URL" not in variables(sidecar)
    assert variables(app)["PORT"] == "8080"
    assert app["lifecycle"]["preStop"]["httpGet"]["path"].startswith("/wait-for-drain?begin=")
    assert variables(app)["PARTI_URL"] == "http://127.0.0.1:5103"


def test_the_host_understands_every_field() -> None:
    times = {"turnTimeout": "5s", "sleepAfter": "1m", "rememberCalls": "1h"}
    host = host_of(shop({**times, "awakeMax": 7, "resources": {"requests": {"cpu": 0.5}}}))
    read = read_settings({**variables(host), "PARTI_HOST_STORE": "postgresql://db.invalid/shop"})
    assert (read.app_url, read.http_address) == (Endpoint("127.0.0.1", 8080), "0.0.0.0:5107")
    assert read.options == {
        "turn_timeout": 5,
        "sleep_after": 60,
        "remember_calls": 3_600,
        "awake_max": 7,
    }
    assert host["resources"] == {
        "requests": {"cpu": "0.5", "memory": "128Mi"},
        "limits": {"memory": "512Mi"},
    }


@pytest.mark.parametrize(
    ("entities", "grace_ms"), [({}, 0), ({"appGrace": "0s"}, 0), ({"appGrace": "250ms"}, 250)]
)
def test_only_its_own_field_sets_the_hosts_grace(entities, grace_ms) -> None:
    given = variables(host_of(shop(entities, timeouts={"workerGrace": "1s"})))
    assert read_settings(given).app_grace_ms == grace_ms
    assert ("PARTI_HOST_APP_GRACE_MS" in given) == bool(grace_ms)  # hosts of 0.15 reject 0


def test_repairs_are_off_unless_the_spec_allows_them() -> None:
    for entities in ({}, {"repairs": False}):
        assert "PARTI_ENTITY_REPAIRS" not in variables(host_of(shop(entities)))
    assert variables(host_of(shop({"repairs": True})))["PARTI_ENTITY_REPAIRS"] == "true"


def test_each_field_changes_the_pod_spec_hash() -> None:
    clusters = [
        cluster_spec(http=HTTP),
        shop(),
        shop(http={"port": 81}),
        shop({"awakeMax": 7}),
        shop({"resources": {"limits": {}}}),
        shop({"store": {"secretKeyRef": {"name": "shop-db", "key": "other"}}}),
    ]
    assert len(set(map(pod_spec_hash, clusters))) == len(clusters)


def test_the_hosts_metrics_can_be_scraped() -> None:
    template = {"metadata": {"annotations": {names.MESH_ANNOTATION: "linkerd"}}, **two()}
    cluster = shop(template=template, http={**HTTP, "container": "app"})
    endpoints = pod_monitor(cluster)["spec"]["podMetricsEndpoints"]
    assert endpoints[-1]["port"] == host_of(cluster)["ports"][0]["name"]
    opened = network_policy(cluster)["spec"]["ingress"][-1]["ports"]
    assert {"protocol": "TCP", "port": 5107} in opened
    annotations = pod_template(cluster)["metadata"]["annotations"]
    assert annotations["config.linkerd.io/skip-inbound-ports"].endswith(",5107")


def test_a_sender_gets_neither_the_host_nor_the_secret() -> None:
    made = str(injected(running(http=HTTP, entities={"store": STORE}), pod()))
    assert ("parti-host" in made, "shop-db" in made) == (False, False)


@pytest.mark.parametrize(
    ("spec", "path"),
    [
        ({"http": None}, "entities"),
        ({"http": {**HTTP, "order": "key"}}, "http.order"),
        ({"http": {"port": 5107}}, "http.port"),
        ({"sidecar": {"env": [{"name": "PARTI_WORKER_URL"}]}}, "sidecar.env[0].name"),
        (
            {"template": {"spec": {"containers": [{"name": "parti-host"}]}}},
            "template.spec.containers[0].name",
        ),
        (
            {"template": {"spec": {"containers": [{**APP, "ports": [{"containerPort": 5107}]}]}}},
            "template.spec.containers[0].ports[0].containerPort",
        ),
    ],
)
def test_conflicting_entities_are_rejected(spec: dict[str, Any], path: str) -> None:
    with pytest.raises(InvalidSpecError) as caught:
        shop(**spec)
    assert [problem.path for problem in caught.value.problems] == [f"spec.{path}"]


def test_only_the_host_and_the_server_get_the_same_secret() -> None:
    def secrets(cluster_id: str) -> dict[str, list[Any]]:
        own = [{"name": "PARTI_HOST_SECRET", "value": "unknown to the host"}]
        cluster = cluster_spec(
            template=two(env=own),
            http={"port": 8080, "container": "app"},
            entities={"store": {"secretKeyRef": {"name": "db", "key": "url"}}},
        )
        pod = pod_template(replace(cluster, cluster_id=cluster_id))["spec"]
        found = {
            each["name"]: [row for row in each["env"] if "PARTI_POD_UID" in str(row)]
            for each in (*pod["initContainers"], *pod["containers"])
        }
        assert "unknown to the host" not in str(pod)
        return {name: rows for name, rows in found.items() if rows}

    found = secrets("one")
    uid, secret = found["app"]
    assert found == {"app": [uid, secret], "parti-host": [uid, secret]}
    assert uid["valueFrom"]["fieldRef"]["fieldPath"] == "metadata.uid"
    assert (secret["name"], secret["value"][:17]) == ("PARTI_HOST_SECRET", "$(PARTI_POD_UID).")
    assert secrets("other") != found
