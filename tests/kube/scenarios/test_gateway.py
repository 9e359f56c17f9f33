"""An unmodified server behind the gateway is rolled under load through its Service."""

from __future__ import annotations

import pytest

from parti_operator import names
from tests.kube.scenarios.clients import (
    DEADLINE_S,
    PATIENT,
    assert_all_succeed,
    plain_pod,
    roll,
    start_client,
)
from tests.kube.scenarios.objects import NAME, container
from tests.kube.testbed.api import condition
from tests.parti_operator.network_policies import admits

pytestmark = [pytest.mark.slow_on_kube, pytest.mark.timeout(900)]
SERVER_PORT = 8080
CLIENTS = ("outside", "sender")


@pytest.fixture(scope="module", autouse=True)
def _serving(harness):
    server = container("server", harness.images.app, "tests.kube.app.cart_server")
    server["ports"] = [{"containerPort": SERVER_PORT}]
    harness.apply(
        template={"spec": {"containers": [server]}},
        gateway={"port": SERVER_PORT, "routes": [{"path": "/carts/{key}"}]},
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


def test_a_roll_and_a_deleted_pod_fail_no_request(harness, record_property):
    roll(harness)
    before = harness.uid(f"{NAME}-1")
    harness.kubectl("delete", "pod", f"{NAME}-1", "--wait=false")
    harness.wait_replaced(f"{NAME}-1", before)
    harness.wait_whole(DEADLINE_S)
    for client in CLIENTS:
        record_property(f"requests of {client}", assert_all_succeed(harness.kubectl, client))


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
