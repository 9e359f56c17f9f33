"""HTTP, server-sent events and gRPC survive a roll behind a real Traefik."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.kube.scenarios.clients import (
    DEADLINE_S,
    PATIENT,
    assert_all_succeed,
    assert_resumed,
    plain_pod,
    roll,
    start_client,
)
from tests.kube.scenarios.harness import Harness
from tests.kube.scenarios.objects import container
from tests.kube.scenarios.traefik import ADDRESS, H2C, ingress, running_traefik
from tests.kube.scratch import contents, scratch_namespace

pytestmark = [pytest.mark.slow_on_kube, pytest.mark.external, pytest.mark.timeout(1_200)]
ROLL_S = 600.0  # endless streams make each pod use its whole drain


@pytest.fixture(scope="module")
def grpc_harness(harness, cluster, api, images, table, tmp_path_factory):
    """A second PartiCluster, in a namespace of its own."""
    with scratch_namespace(cluster.kubectl) as kubectl:
        found = Harness(cluster, kubectl, api, images, table, tmp_path_factory.mktemp("grpc"))
        yield found
        print(found.said(), contents(kubectl), sep="\n")  # noqa: T201


def serve(harness, module: str, path: str, **spec) -> None:
    server = container("server", harness.images.app, f"tests.kube.app.{module}")
    harness.apply(template={"spec": {"containers": [server]}}, **spec, **PATIENT)
    harness.kubectl.apply(ingress(path))


def test_no_request_fails_and_every_stream_resumes(
    harness, grpc_harness, tmp_path, record_property
):
    by_path, by_metadata = {"path": "/carts/{key}"}, {"path": "/shop.Carts", "header": "x-cart"}
    serve(harness, "cart_server", "/carts", gateway={"port": 8080, "routes": [by_path]})
    grpc = {"port": 8080, "protocol": "grpc", "routes": [by_metadata], "accessLog": True}
    serve(grpc_harness, "grpc_carts", "/shop.Carts", gateway=grpc, service={"annotations": H2C})
    kubectl, image = harness.kubectl, harness.images.app
    with running_traefik(harness.cluster.nodes(), tmp_path):
        for each in (harness, grpc_harness):
            each.wait_whole(DEADLINE_S)
        for name, module, *arguments in (
            ("events", "listener", f"http://{ADDRESS}"),
            ("streams", "grpc_carts", "watch", ADDRESS),
            ("requests", "shopper", f"http://{ADDRESS}"),
            ("calls", "grpc_carts", "add", ADDRESS),
        ):
            start_client(kubectl, plain_pod(name, image, f"tests.kube.app.{module}", *arguments))

        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda each: roll(each, ROLL_S), (harness, grpc_harness)))

        for pod in ("requests", "calls"):
            record_property(pod, assert_all_succeed(kubectl, pod))
        for pod in ("events", "streams"):
            record_property(f"reconnections of {pod}", assert_resumed(kubectl, pod))
