"""An unmodified server behind the gateway is rolled under load.

Requests arrive through its Service, through a sender and through a real Traefik.
"""

import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from parti_operator import names
from tests.kube.scenarios.clients import (
    DEADLINE_S,
    PATIENT,
    assert_all_succeed,
    assert_resumed,
    plain_pod,
    roll,
    start_client,
)
from tests.kube.scenarios.objects import NAME, container
from tests.kube.scenarios.traefik import ADDRESS, H2C, ingress, running_traefik
from tests.kube.testbed.api import condition
from tests.parti_operator.network_policies import admits
from tests.support.repetitions import FULL_COUNTS

pytestmark = [pytest.mark.slow_on_kube, pytest.mark.timeout(900)]
SERVER_PORT = 8080
CLIENTS = ("outside", "sender")
INGRESS_CLIENTS = {
    "events": ("tests.kube.app.listener", f"http://{ADDRESS}"),
    "streams": ("tests.kube.app.grpc_carts", "watch", ADDRESS),
    "requests": ("tests.kube.app.shopper", f"http://{ADDRESS}"),
    "calls": ("tests.kube.app.grpc_carts", "add", ADDRESS),
}
ROLL_WITH_STREAMS_S = 600.0  # endless streams make each pod use its whole drain
TIMED_ROLLS = 2 if FULL_COUNTS else 1


@pytest.fixture(scope="module", autouse=True)
def _serving(harness):
    server = container("server", harness.images.app, "tests.kube.app.cart_server")
    server["ports"] = [{"containerPort": SERVER_PORT}]
    harness.apply(
        template={"spec": {"containers": [server]}},
        gateway={"port": SERVER_PORT, "noStaleState": True, "routes": [{"path": "/carts/{key}"}]},
        networkPolicy={"enabled": True},
        **PATIENT,
    )
    harness.wait_whole(DEADLINE_S)
    assert condition(harness.resource(), "Encrypted") == "True"
    image, shopper = harness.images.app, "tests.kube.app.shopper"
    service = harness.kubectl.json("service", NAME)["spec"]["clusterIP"]
    start_client(harness.kubectl, plain_pod("outside", image, shopper, f"http://{service}"))
    local = f"$({names.GATEWAY_URL_VARIABLE})"
    start_client(harness.kubectl, plain_pod("sender", image, shopper, local, sends=True))


def test_a_deleted_pod_fails_no_request(harness, record_property):
    before = harness.uid(f"{NAME}-1")
    harness.kubectl("delete", "pod", f"{NAME}-1", "--wait=false")
    harness.wait_replaced(f"{NAME}-1", before)
    harness.wait_whole(DEADLINE_S)
    for client in CLIENTS:
        record_property(f"requests of {client}", assert_all_succeed(harness.kubectl, client))


@pytest.fixture
def grpc_harness(second_harness):
    server = container("server", second_harness.images.app, "tests.kube.app.grpc_carts")
    routes = [{"path": "/shop.Carts", "header": "x-cart"}]
    second_harness.apply(
        template={"spec": {"containers": [server]}},
        gateway={
            "port": SERVER_PORT,
            "protocol": "grpc",
            "noStaleState": True,
            "routes": routes,
            "accessLog": True,
        },
        service={"annotations": H2C},
        **PATIENT,
    )
    return second_harness


@pytest.fixture
def ingress_clients(harness, grpc_harness, tmp_path):
    """Clients of HTTP, server-sent events and gRPC, which reach both clusters through Traefik."""
    harness.kubectl.apply(ingress("/carts"))
    grpc_harness.kubectl.apply(ingress("/shop.Carts"))
    with running_traefik(harness.cluster.nodes(), tmp_path):
        grpc_harness.wait_whole(DEADLINE_S)
        for name, arguments in INGRESS_CLIENTS.items():
            start_client(harness.kubectl, plain_pod(name, harness.images.app, *arguments))
        yield
        harness.kubectl("delete", "pod", *INGRESS_CLIENTS, "--now")


@pytest.mark.external
@pytest.mark.timeout(1_200)
@pytest.mark.usefixtures("ingress_clients")
def test_a_roll_fails_no_request_and_every_stream_resumes(harness, grpc_harness, record_property):
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda each: roll(each, ROLL_WITH_STREAMS_S), (harness, grpc_harness)))
    for client in (*CLIENTS, "requests", "calls"):
        record_property(f"requests of {client}", assert_all_succeed(harness.kubectl, client))
    for client in ("events", "streams"):
        record_property(f"reconnections of {client}", assert_resumed(harness.kubectl, client))


def test_a_roll_with_cached_names_fails_no_request_and_is_as_quick(
    harness, request, record_property
):
    """This follows the roll above, so that it meets the answers which that has left in DNS."""

    def rolls_s():
        began_s = time.monotonic()
        for _ in range(TIMED_ROLLS):
            roll(harness)
        return time.monotonic() - began_s

    cached_s = rolls_s()
    request.getfixturevalue("uncached_dns")
    fresh_s = rolls_s()
    print(f"{cached_s:.1f} s with the cache, {fresh_s:.1f} s without")  # noqa: T201
    for client in CLIENTS:
        record_property(f"requests of {client}", assert_all_succeed(harness.kubectl, client))
    assert cached_s <= 1.2 * fresh_s


def test_neither_the_service_nor_the_policy_admits_the_servers_port(harness):
    """The testbed enforces no NetworkPolicy, so the stored one is evaluated for the real pods."""
    ports = harness.kubectl.json("service", NAME)["spec"]["ports"]
    assert SERVER_PORT not in {port[field] for port in ports for field in ("port", "targetPort")}
    policy = harness.kubectl.json("networkpolicy", NAME)
    labels = {pod: harness.pod(pod)["metadata"]["labels"] for pod in (*CLIENTS, f"{NAME}-0")}
    assert policy["spec"]["podSelector"]["matchLabels"].items() <= labels[f"{NAME}-0"].items()
    admitted = {
        port: [pod for pod in labels if admits(policy, port, labels[pod])]
        for port in (SERVER_PORT, names.GATEWAY_LINK_PORT, names.GATEWAY_PORT)
    }
    assert admitted == {
        SERVER_PORT: [],
        names.GATEWAY_LINK_PORT: ["sender", f"{NAME}-0"],
        names.GATEWAY_PORT: list(labels),
    }
