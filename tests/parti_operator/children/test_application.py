"""How `spec.http`, `spec.tracing` and `spec.service` affect the pods and the Service."""

from typing import Any

import pytest

from parti_operator.children import (
    client_service,
    config_text,
    pod_spec_hash,
    pod_template,
    stateful_set,
)
from parti_operator.spec import InvalidSpecError
from parti_sidecar.config.sources import load_config, parse_arguments
from tests.parti_operator.children.sample_applications import HTTP, two, variables
from tests.parti_operator.defaults import cluster_spec
from tests.parti_operator.kubernetes_schemas import validate

TRACING = {"endpoint": "http://127.0.0.1:4318/v1/traces", "serviceName": "orders"}
WEB = {"name": "web", "port": 80, "targetPort": "http"}


def test_the_sidecar_understands_every_field() -> None:
    paths = {"path": "/in", "healthPath": "/up", "partitionsPath": "/parts"}
    http = {**HTTP, **paths, "concurrency": 7, "order": "key", "timeout": "1m"}
    cluster = cluster_spec(http=http, tracing=TRACING)
    given = variables(pod_template(cluster)["spec"]["initContainers"][0])
    del given["PARTI_CONFIG"]
    config = load_config(parse_arguments(["--data-dir=data"], ""), given)
    assert config.worker_url == "http://127.0.0.1:8080/in"
    assert (config.worker_concurrency, config.worker_timeout_ms) == (7, 60_000)
    assert config.worker_order.value == "key"
    assert (config.worker_health_path, config.worker_partitions_path) == ("/up", "/parts")
    assert [config.tracing_endpoint, config.tracing_service_name] == list(TRACING.values())
    assert config_text(cluster) == config_text(cluster_spec()), "released sidecars read this file"
    validate(stateful_set(cluster, 3))


@pytest.mark.parametrize(("prepares", "value"), [(True, "true"), (False, None)])
def test_the_sidecar_calls_prepare_only_if_asked_to(*, prepares: bool, value: str | None) -> None:
    http = {**HTTP, "partitionsPath": "/parts", "prepares": prepares}
    sidecar = pod_template(cluster_spec(http=http))["spec"]["initContainers"][0]
    assert variables(sidecar).get("PARTI_WORKER_PREPARES") == value


def test_the_kubelet_expands_nothing_in_a_path() -> None:
    pod = pod_template(cluster_spec(http={**HTTP, "path": "/$(PARTI_NAME)"}))["spec"]
    assert variables(pod["initContainers"][0])["PARTI_WORKER_URL"].endswith("/$$(PARTI_NAME)")


@pytest.mark.parametrize(
    "spec",
    [
        {"http": HTTP},
        {"http": {**HTTP, "container": "app"}, "template": two()},
        {"http": HTTP, "template": two(ports=[{"containerPort": 8080}])},
    ],
)
def test_only_the_http_worker_gets_the_port_and_the_hook(spec: dict[str, Any]) -> None:
    *others, server = pod_template(cluster_spec(**spec))["spec"]["containers"]
    hook = server["lifecycle"]["preStop"]["httpGet"]
    assert (variables(server)["PORT"], hook["port"]) == ("8080", 5103)
    assert hook["path"].startswith("/wait-for-drain?")
    assert not any("PORT" in variables(each) or "lifecycle" in each for each in others)
    assert {variables(each)["PARTI_URL"] for each in (*others, server)} == {"http://127.0.0.1:5103"}


@pytest.mark.parametrize("command", ["flush", "get /wait-for-drain; flush"])
def test_a_users_prestop_hook_is_kept(command: str) -> None:
    own = {"preStop": {"exec": {"command": ["sh", "-c", command]}}}
    cluster = cluster_spec(http={**HTTP, "container": "app"}, template=two(lifecycle=own))
    assert pod_template(cluster)["spec"]["containers"][1]["lifecycle"] == own


def test_http_and_tracing_fields_change_the_pod_spec_hash() -> None:
    specs: list[dict[str, Any]] = [
        {},
        {"tracing": TRACING},
        {"http": {**HTTP, "container": "app"}},
        {"http": {**HTTP, "container": "logs"}},
    ]
    assert len({pod_spec_hash(cluster_spec(template=two(), **spec)) for spec in specs}) == len(
        specs
    )


@pytest.mark.parametrize(
    ("kind", "numbers"),
    [("ClusterIP", [80, 5102, 5103]), ("NodePort", [80]), ("LoadBalancer", [80])],
)
def test_the_sidecar_is_never_exposed_outside(kind: str, numbers: list[int]) -> None:
    template = two(ports=[{"name": "http", "containerPort": 8080}])
    cluster = cluster_spec(template=template, service={"type": kind, "ports": [WEB]})
    service = client_service(cluster)
    validate(service)
    assert service["spec"]["type"] == kind
    assert [port["port"] for port in service["spec"]["ports"]] == numbers
    assert service["spec"]["ports"][0] == {**WEB, "protocol": "TCP"}
    assert pod_template(cluster) == pod_template(cluster_spec(template=template))


@pytest.mark.parametrize(
    ("spec", "path"),
    [
        ({"http": {"port": 5103}}, "http.port"),
        ({"http": HTTP, "template": two()}, "http.container"),
        ({"http": {**HTTP, "prepares": True}}, "http.prepares"),
        ({"http": {**HTTP, "container": "other"}}, "http.container"),
        ({"http": HTTP, "sidecar": {"env": [{"name": "PARTI_WORKER_URL"}]}}, "sidecar.env[0].name"),
        ({"service": {"type": "NodePort", "ports": []}}, "service.ports"),
        ({"service": {"ports": [{"name": "a", "port": 5102}]}}, "service.ports[0].port"),
        (
            {"service": {"ports": [{**WEB, "targetPort": "parti-admin"}]}},
            "service.ports[0].targetPort",
        ),
    ],
)
def test_conflicting_http_and_service_fields_are_rejected(spec: dict[str, Any], path: str) -> None:
    with pytest.raises(InvalidSpecError) as caught:
        cluster_spec(**spec)
    assert [problem.path for problem in caught.value.problems] == [f"spec.{path}"]


@pytest.mark.parametrize("rest", ["me:secret@otel", "otel/?key=secret", "otel:43180000", ":4318"])
def test_a_tracing_endpoint_that_the_sidecar_would_reject_is_invalid(rest: str) -> None:
    with pytest.raises(InvalidSpecError, match=r"spec\.tracing\.endpoint") as caught:
        cluster_spec(tracing={"endpoint": f"https://{rest}"})
    assert "secret" not in str(caught.value)
