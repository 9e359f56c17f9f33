"""Cached DNS answers neither fail a request of a rolling update nor slow the update down."""

from __future__ import annotations

import time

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

pytestmark = [pytest.mark.slow_on_kube, pytest.mark.timeout(900)]
SERVER_PORT = 8080


def test_a_roll_with_cached_names_fails_no_request_and_is_as_quick(harness, record_property):
    testbed, image = harness.cluster.nodes(), harness.images.app
    harness.apply(
        template={"spec": {"containers": [container("app", image, "tests.kube.app.cart_server")]}},
        gateway={"port": SERVER_PORT, "routes": [{"path": "/carts/{key}"}]},
        **PATIENT,
    )
    harness.wait_whole(DEADLINE_S)
    service = harness.kubectl.json("service", NAME)["spec"]["clusterIP"]
    urls = {"outside": f"http://{service}", "sender": f"$({names.GATEWAY_URL_VARIABLE})"}
    for name, url in urls.items():
        pod = plain_pod(name, image, "tests.kube.app.shopper", url, sends=name == "sender")
        start_client(harness.kubectl, pod)

    def two_rolls_s():
        """The second roll meets the answers that the first has left in the cache."""
        began_s = time.monotonic()
        roll(harness)
        roll(harness)
        return time.monotonic() - began_s

    cached_s = two_rolls_s()
    try:
        testbed.restart_dns(caches=False)
        fresh_s = two_rolls_s()
    finally:
        testbed.restart_dns(caches=True)
    print(f"two rolls: {cached_s:.1f} s with the cache, {fresh_s:.1f} s without")  # noqa: T201
    for name in urls:
        record_property(f"requests of {name}", assert_all_succeed(harness.kubectl, name))
    assert cached_s <= 1.2 * fresh_s
