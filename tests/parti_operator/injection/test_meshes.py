"""Members and senders start in a pod that an imitation of a mesh's injector has changed."""

from copy import deepcopy
from pathlib import Path

import pytest
import yaml

from parti_operator import names
from parti_operator.children import client_service, headless_service, pod_template
from parti_operator.spec import InvalidSpecError
from tests.parti_operator.defaults import TEMPLATE, cluster_spec
from tests.parti_operator.injection.reviews import answer, injected, pod, running

PAGE = (Path(__file__).parents[3] / "docs" / "run/platforms.md").read_text(encoding="utf-8")
PAGE = PAGE.partition("## Istio and Linkerd")[2]
OF_CLUSTER, OF_SENDER = (yaml.safe_load(b.partition("```")[0]) for b in PAGE.split("```yaml")[1:])
ISTIO_IN, ISTIO_OUT, LINKERD_IN, LINKERD_OUT = OF_SENDER
LISTS = {"istio": (ISTIO_IN, ISTIO_OUT), "linkerd": (LINKERD_IN, LINKERD_OUT)}
NATIVE, REWRITE = "sidecar.istio.io/nativeSidecar", "sidecar.istio.io/rewriteAppHTTPProbers"
ISTIO_STATUS_PORT = 15_020


def template(mesh: str, annotations: dict[str, str] | None = None) -> dict:
    [key] = OF_CLUSTER["spec"]["template"]["metadata"]["annotations"]
    return {**TEMPLATE, "metadata": {"annotations": {key: mesh, **(annotations or {})}}}


def member(mesh: str, annotations: dict[str, str] | None = None) -> dict:
    return pod_template(cluster_spec(template=template(mesh, annotations)))


def meshed(given: dict, mesh: str, *, native: bool, older: bool = False) -> dict:
    """Add a mesh's containers. An `older` Istio rewrites the probes of excluded ports too."""
    made = deepcopy(given)
    spec, annotations = made["spec"], made["metadata"]["annotations"]
    own = spec.get("initContainers", [])
    if mesh == "istio":
        native = annotations.get(NATIVE, str(native).lower()) != "false"
        excluded = [] if older else annotations.get(ISTIO_IN, "").split(",")
        for container in own if annotations.get(REWRITE) != "false" else ():
            probe = container.get("startupProbe", {}).get("httpGet")
            if probe and str(probe["port"]) not in excluded:
                probe["port"] = ISTIO_STATUS_PORT
    setup, proxy = {"name": f"{mesh}-init"}, {"name": f"{mesh}-proxy"}
    spec["initContainers"] = [setup, proxy, *own] if native else [*own, setup]
    spec["containers"] += [] if native else [proxy]
    return made


def start_order(made: dict) -> list[str]:
    return [each["name"] for each in made["spec"]["initContainers"]]


def starts(made: dict) -> bool:
    """Return whether the sidecar's startup probe goes to a container that runs at that time."""
    at = start_order(made).index(names.SIDECAR_CONTAINER)
    port = made["spec"]["initContainers"][at]["startupProbe"]["httpGet"]["port"]
    return port == names.HTTP_PORT or "istio-proxy" in start_order(made)[:at]


def test_without_the_annotation_nothing_is_added_and_a_classic_istio_blocks_the_start() -> None:
    plain = pod_template(cluster_spec())
    assert "istio" not in str(plain)
    assert not starts(meshed(plain, "istio", native=False))


@pytest.mark.parametrize(
    ("annotations", "older"),
    [
        ({}, False),
        ({}, True),
        ({NATIVE: "false"}, False),
        ({NATIVE: "false", REWRITE: "false"}, True),
    ],
)
def test_a_member_starts_under_istio(annotations: dict[str, str], *, older: bool) -> None:
    made = member("istio", annotations)
    assert annotations.items() <= made["metadata"]["annotations"].items()
    assert starts(meshed(made, "istio", native=False, older=older))


@pytest.mark.parametrize("mesh", names.MESHES)
def test_the_sidecars_ports_are_appended_to_the_users_exclusions(mesh: str) -> None:
    inbound, outbound = LISTS[mesh]
    annotations = member(f" {mesh.title()}", {outbound: "5432, 5102,"})["metadata"]["annotations"]
    assert annotations[inbound] == "5101,5102,5103"
    assert annotations[outbound] == "5432,5102,5101"


def test_an_unknown_mesh_is_refused() -> None:
    with pytest.raises(InvalidSpecError, match="istio or linkerd, not 'consul'"):
        member("consul")


def test_the_services_declare_the_protocols_of_the_sidecars_ports() -> None:
    services = headless_service(cluster_spec()), client_service(cluster_spec())
    ports = [port for each in services for port in each["spec"]["ports"]]
    declared = {port["port"]: port["appProtocol"] for port in ports if "appProtocol" in port}
    assert declared == {5101: "tcp", 5102: "tcp", 5103: "http"}


@pytest.mark.parametrize("mesh", names.MESHES)
@pytest.mark.parametrize("native", [True, False])
def test_a_sender_starts_after_a_native_proxy_and_before_a_classic_one(
    mesh: str, *, native: bool
) -> None:
    asked = pod(initContainers=[{"name": "seed"}])
    asked["metadata"]["annotations"] |= OF_SENDER
    made = injected(running(template=template(mesh)), meshed(asked, mesh, native=native))
    setup, own = f"{mesh}-init", [names.SIDECAR_CONTAINER, "seed"]
    assert start_order(made) == ([setup, f"{mesh}-proxy", *own] if native else [*own, setup])
    assert starts(made)


@pytest.mark.parametrize("mesh", names.MESHES)
@pytest.mark.parametrize("native", [True, False])
def test_a_meshed_sender_without_exclusions_is_refused_with_them(
    mesh: str, *, native: bool
) -> None:
    response = answer(running(template=template(mesh)), meshed(pod(), mesh, native=native))
    assert not response["allowed"]
    assert f'{LISTS[mesh][1]}: "5101,5102"' in response["status"]["message"]


def test_a_sender_gets_the_exclusions_if_the_meshs_webhook_runs_later() -> None:
    made = injected(running(template=template("istio")), pod())
    assert made["metadata"]["annotations"][ISTIO_OUT] == OF_SENDER[ISTIO_OUT]
    assert starts(meshed(made, "istio", native=False))
