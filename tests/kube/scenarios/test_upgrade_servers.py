"""Released clusters with a gateway, and with entities and a host, are upgraded under load.

The gateway has clients of its Service, and clients behind a real Traefik.
"""

import pytest

from parti_operator import names
from tests.kube.scenarios.clients import (
    DEADLINE_S,
    PATIENT,
    assert_all_succeed,
    assert_resumed,
    plain_pod,
    start_client,
)
from tests.kube.scenarios.counters import start_counters
from tests.kube.scenarios.fleet import CHART, images_of
from tests.kube.scenarios.objects import NAME, container
from tests.kube.scenarios.server_fleet import released_fleet
from tests.kube.scenarios.traefik import ADDRESS, ingress, running_traefik

pytestmark = [pytest.mark.slow_on_kube, pytest.mark.external, pytest.mark.timeout(1_800)]


@pytest.fixture(scope="module")
def fleet(cluster, api, images, table, tmp_path_factory):
    with released_fleet(cluster, api, images, table, tmp_path_factory) as found:
        yield found


@pytest.fixture
def traefik(cluster, tmp_path):
    with running_traefik(cluster.nodes(), tmp_path):
        yield


def start_gateway(harness):
    server = container("server", harness.images.app, "tests.kube.app.cart_server")
    server["readinessProbe"] = {"httpGet": {"path": "/ready", "port": 8080}, "timeoutSeconds": 10}
    harness.apply(
        template={"spec": {"containers": [server]}},
        gateway={"port": 8080, "noStaleState": True, "routes": [{"path": "/carts/{key}"}]},
        **PATIENT,
    )
    harness.kubectl.apply(ingress("/carts"))
    harness.wait_whole(DEADLINE_S)
    for name, module, address in (
        ("shopper", "shopper", harness.kubectl.json("service", NAME)["spec"]["clusterIP"]),
        ("requests", "shopper", ADDRESS),
        ("events", "listener", ADDRESS),
    ):
        pod = plain_pod(name, harness.images.app, f"tests.kube.app.{module}", f"http://{address}")
        start_client(harness.kubectl, pod)


@pytest.mark.usefixtures("database", "traefik")
def test_no_request_fails_in_an_upgrade_from_the_last_release(
    fleet, images, counter_image, record_property
):
    installed, gateway, entities = fleet
    start_gateway(gateway)
    start_counters(entities, counter_image)
    assert images_of(gateway) == images_of(entities) == {installed.former}

    installed.helm("upgrade", "parti", CHART, "--reuse-values")
    for harness in (gateway, entities):
        harness.wait("new sidecars", lambda h=harness: images_of(h) == {images.sidecar}, 900)
        harness.wait_whole(DEADLINE_S)
    for pod in entities.pods():
        images_by_name = {each["name"]: each["image"] for each in pod["spec"]["initContainers"]}
        assert images_by_name[names.HOST_CONTAINER] == images.sidecar
    record_property("requests", assert_all_succeed(gateway.kubectl, "shopper"))
    record_property("calls", assert_all_succeed(entities.kubectl, "caller"))
    record_property("requests behind Traefik", assert_all_succeed(gateway.kubectl, "requests"))
    record_property("reconnections of events", assert_resumed(gateway.kubectl, "events"))
