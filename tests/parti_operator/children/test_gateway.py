"""How `spec.gateway` affects pods, senders, the Service and the NetworkPolicy."""

import json
from typing import Any

import pytest

from parti_common.formats.gateway_routes import routes_from_json
from parti_operator import names
from parti_operator.children import (
    client_service,
    config_text,
    network_policy,
    pod_spec_hash,
    pod_template,
    stateful_set,
)
from parti_operator.spec import InvalidSpecError
from parti_operator.spec.gateway import sender_settings
from parti_sidecar.config.settings import GatewaySettings, shown
from parti_sidecar.config.sources import load_config, parse_arguments
from tests.parti_operator.children.sample_applications import two, variables
from tests.parti_operator.defaults import cluster_spec
from tests.parti_operator.injection.reviews import answer, injected, pod, running, settings
from tests.parti_operator.kubernetes_schemas import validate
from tests.parti_operator.network_policies import admits

DOCS = {"path": "/docs/{key}"}
GATEWAY: dict[str, Any] = {"port": 8080, "noStaleState": True, "routes": [DOCS]}
PATHS = {"evictPath": "/cache/{key}", "healthPath": "/up", "partitionsPath": "/parts"}
PORTS = [{"name": "http", "containerPort": 8080}, {"name": "metrics", "containerPort": 9090}]
WEB = {"name": "web", "port": 443, "targetPort": 5106}
MEMBER, SENDER = names.selector_labels("orders"), {names.SENDER_LABEL: "orders"}


def test_the_sidecar_understands_every_field() -> None:
    times = {"finishTime": "2s", "saveTime": "0s", "waitTime": "1m"}
    cluster = cluster_spec(gateway={**GATEWAY, **PATHS, **times})
    given = variables(pod_template(cluster)["spec"]["initContainers"][0])
    del given["PARTI_CONFIG"]
    config = shown(load_config(parse_arguments(["--data-dir=data"], ""), given))
    own = {name.removeprefix("gateway_"): config[name] for name in config if "gateway" in name}
    assert json.loads(str(own.pop("routes"))) == [DOCS]
    expected = {
        "server_url": "http://127.0.0.1:8080",
        "address": "0.0.0.0:5106",
        "link_address": "0.0.0.0:5105",
        "finish_ms": 2_000,
        "save_ms": 0,
        "wait_ms": 60_000,
        "evict_path": "/cache/{key}",
        "health_path": "/up",
        "partitions_path": "/parts",
    }
    assert {name: own[name] for name in expected} == expected
    assert config_text(cluster) == config_text(cluster_spec()), "released sidecars read this file"
    validate(stateful_set(cluster, 3))


def test_the_fields_for_operation_reach_members_and_senders_only_if_they_are_set() -> None:
    fields = {"accessLog": True, "maxRequestsPerKey": 7, "routes": [DOCS | {"timeout": "1m30s"}]}
    fields["maxRequests"] = 9
    cluster = cluster_spec(gateway=GATEWAY | fields)
    given = variables(pod_template(cluster)["spec"]["initContainers"][0])
    del given["PARTI_CONFIG"]
    config = load_config(parse_arguments(["--data-dir=d"], ""), given)
    assert (config.gateway_access_log, config.gateway_requests_per_key_max) == (True, 7)
    assert config.gateway_requests_max == 9
    assert routes_from_json(config.gateway_routes)[0].timeout_ms == 90_000
    assert sender_settings(cluster.gateway)["PARTI_GATEWAY_ACCESS_LOG"] == "true"
    unset = {"accessLog": False, "routes": [DOCS | {"timeout": "0s"}]}
    default, explicit = (cluster_spec(gateway=GATEWAY | each) for each in ({}, unset))
    assert pod_spec_hash(default) == pod_spec_hash(explicit) != pod_spec_hash(cluster)


def test_the_protocol_grpc_reaches_members_senders_and_the_service() -> None:
    paths = {"evictPath": "/shop.Carts/Forget", "healthPath": "/grpc.health.v1.Health/Check"}
    cluster = cluster_spec(gateway={**GATEWAY, **paths, "protocol": "grpc"})
    given = variables(pod_template(cluster)["spec"]["initContainers"][0])
    del given["PARTI_CONFIG"]
    assert load_config(parse_arguments(["--data-dir=d"], ""), given).gateway_protocol == "grpc"
    assert sender_settings(cluster.gateway)["PARTI_GATEWAY_PROTOCOL"] == "grpc"
    assert client_service(cluster)["spec"]["ports"][0]["appProtocol"] == "kubernetes.io/h2c"
    default, explicit = (
        cluster_spec(gateway=GATEWAY | each) for each in ({}, {"protocol": "http"})
    )
    assert pod_spec_hash(default) == pod_spec_hash(explicit) != pod_spec_hash(cluster)


@pytest.mark.parametrize(
    "fields",
    [
        {"partitionsPath": "/parts"},
        {"evictPath": "/cache/{key}"},
        {"healthPath": "/up"},
        {"routes": [{"path": "/", "header": "tenant-bin"}]},
    ],
)
def test_fields_that_do_not_fit_grpc_are_refused(fields) -> None:
    with pytest.raises(InvalidSpecError, match=f"spec.gateway.{next(iter(fields))}"):
        cluster_spec(gateway={**GATEWAY, **fields, "protocol": "grpc"})


def test_the_defaults_that_the_operator_checks_are_the_sidecars() -> None:
    gateway, defaults = cluster_spec(gateway=GATEWAY).gateway, GatewaySettings()
    assert gateway is not None
    assert gateway.closing_ms == defaults.gateway_times.closing_ms


def test_only_the_server_gets_the_port_and_a_hook_that_outlasts_the_endpoint() -> None:
    cluster = cluster_spec(gateway=GATEWAY, template=two(ports=PORTS))
    other, server = pod_template(cluster)["spec"]["containers"]
    assert variables(server)["PORT"] == "8080"
    assert server["lifecycle"]["preStop"]["httpGet"]["path"].startswith(
        "/wait-for-drain?pause=true&"
    )
    assert ("PORT" in variables(other), "lifecycle" in other) == (False, False)
    assert variables(other)["PARTI_GATEWAY_URL"] == "http://127.0.0.1:5106"


def test_each_field_changes_the_pod_spec_hash() -> None:
    changes: list[dict[str, Any]] = [{}, {"container": "logs"}, {"port": 81}, {"saveTime": "1s"}]
    gateways = [{**GATEWAY, "container": "app", **change} for change in changes]
    hashes = {pod_spec_hash(cluster_spec(template=two(), gateway=each)) for each in gateways}
    assert len(hashes) == len(changes)


@pytest.mark.parametrize(
    ("service", "ports"),
    [
        ({}, {80: 5106, 9090: 9090, 5102: 5102, 5103: 5103}),
        ({"type": "LoadBalancer", "ports": [WEB]}, {443: 5106}),
    ],
)
def test_the_service_leads_to_the_gateway_and_omits_the_server(
    service: dict[str, Any], ports: dict[int, int]
) -> None:
    made = client_service(cluster_spec(gateway=GATEWAY, template=two(ports=PORTS), service=service))
    validate(made)
    assert {port["port"]: port["targetPort"] for port in made["spec"]["ports"]} == ports


@pytest.mark.parametrize("server", [1, 80, 5099, 5107, 8080, 65_535])
def test_the_policy_closes_the_server_and_no_other_port_of_the_application(server: int) -> None:
    template = two(ports=[{"containerPort": server}])
    policy = network_policy(cluster_spec(gateway={**GATEWAY, "port": server}, template=template))
    validate(policy)
    near = {1, 2, 65_535, server - 1, server, server + 1, *range(5098, 5110)} - {0, 65_536}
    closed = {port for port in near if not admits(policy, port)}
    assert closed == {server, 5100, 5101, 5102, 5105}
    assert [admits(policy, server, labels) for labels in (MEMBER, SENDER)] == [False, False]
    assert [admits(policy, 5105, labels) for labels in (MEMBER, SENDER)] == [True, True]
    assert not admits(policy, 5105, MEMBER, same_namespace=False)
    assert {"protocol": "TCP", "port": 5106} in policy["spec"]["ingress"][-1]["ports"]


def test_without_a_gateway_its_ports_belong_to_the_application() -> None:
    template = two(ports=[{"containerPort": port} for port in (5105, 5106, 5107)])
    policy = network_policy(cluster_spec(template=template))
    assert all(admits(policy, port) for port in (5105, 5106, 5107))


def test_links_bypass_a_mesh_and_clients_do_not() -> None:
    template = {**two(ports=PORTS), "metadata": {"annotations": {names.MESH_ANNOTATION: "linkerd"}}}
    made = pod_template(cluster_spec(gateway=GATEWAY, template=template))["metadata"]["annotations"]
    assert made["config.linkerd.io/skip-inbound-ports"] == "5101,5102,5103,5105"
    assert made["config.linkerd.io/skip-outbound-ports"] == "5101,5102,5105"


def test_a_sender_gets_a_gateway_on_loopback_without_a_server() -> None:
    made = injected(running(gateway={**GATEWAY, **PATHS, "waitTime": "3s"}), pod())
    validate(made)
    config = settings(made)
    assert json.loads(config.gateway_routes) == [DOCS]
    assert (config.gateway_address, config.gateway_server_url) == ("127.0.0.1:5106", "")
    assert config.gateway_wait_ms == 3_000
    assert variables(made["spec"]["containers"][0])["PARTI_GATEWAY_URL"] == "http://127.0.0.1:5106"


def test_a_sender_that_uses_the_gateways_port_is_refused() -> None:
    asked = pod(containers=[{"name": "web", "ports": [{"containerPort": 5106}]}])
    assert "5106" in answer(running(gateway=GATEWAY), asked)["status"]["message"]
    assert answer(running(), asked)["allowed"]


def ported(*numbers: int) -> dict[str, Any]:
    return two(ports=[*PORTS, *({"containerPort": number} for number in numbers)])


@pytest.mark.parametrize(
    ("gateway", "spec", "path", "value"),
    [
        ({}, {"http": {"port": 81}}, "gateway", "http"),
        ({"port": 5105}, {}, "gateway.port", "5105"),
        ({}, {"template": two()}, "gateway.container", "logs, app"),
        ({"routes": []}, {}, "gateway.routes", "{key}"),
        ({"routes": [{"path": "/api"}]}, {}, "gateway.routes", "/api"),
        ({"routes": [{**DOCS, "pattern": "("}]}, {}, "gateway.routes", "'('"),
        ({"evictPath": "/cache"}, {}, "gateway.evictPath", "/cache"),
        ({"evictPath": "/docs/{key}"}, {}, "gateway.evictPath", "/docs/{key}"),
        ({"partitionsPath": "/docs"}, {}, "gateway.partitionsPath", "/docs"),
        ({"finishTime": "9500ms"}, {}, "gateway.finishTime", "10000 ms"),
        ({}, {"timeouts": {"handover": "5s"}}, "gateway.finishTime", "5500 ms"),
        ({}, {"template": ported(80)}, "service.ports", "80"),
        (
            {},
            {"template": ported(5106)},
            "template.spec.containers[1].ports[2].containerPort",
            "5106",
        ),
        ({}, {"sidecar": {"env": [{"name": "PARTI_WORKER_URL"}]}}, "sidecar.env[0].name", "URL"),
    ],
)
def test_a_conflicting_gateway_is_rejected(
    gateway: dict[str, Any], spec: dict[str, Any], path: str, value: str
) -> None:
    with pytest.raises(InvalidSpecError) as caught:
        cluster_spec(gateway={**GATEWAY, **gateway}, **spec)
    assert [(each.path, value in each.text) for each in caught.value.problems] == [
        (f"spec.{path}", True)
    ]


@pytest.mark.parametrize(
    ("ports", "path"),
    [
        ([{"name": "web", "port": 80}], ""),
        ([{"name": "web", "port": 8080}], "[0].targetPort"),
        ([WEB, {"name": "direct", "port": 81, "targetPort": "http"}], "[1].targetPort"),
        ([WEB, {"name": "link", "port": 81, "targetPort": 5105}], "[1].targetPort"),
    ],
)
def test_a_service_that_bypasses_the_gateway_is_rejected(ports: list[Any], path: str) -> None:
    with pytest.raises(InvalidSpecError) as caught:
        cluster_spec(gateway=GATEWAY, template=ported(), service={"ports": ports})
    assert [each.path for each in caught.value.problems] == [f"spec.service.ports{path}"]
