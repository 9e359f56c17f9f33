"""The liveness and readiness checks, and the /healthz, /readyz and /metrics endpoints."""

from dataclasses import replace

import aiohttp
import pytest

from parti_operator.metrics import Metrics
from parti_operator.process.health import (
    PASS_MS_MAX,
    HealthServer,
    Vitals,
    liveness_failures,
    readiness_failures,
)
from parti_operator.reconcile.reconciler import PASS_TIMEOUT_MS
from tests.parti_operator.encryption_helpers import begun
from tests.parti_operator.tls_harness import TlsRig

_HEALTHY = Vitals(
    longest_pass_ms=0, since_resync_ms=0, resync_ms=600_000, dead_watches=0, cache_filled=True
)


def test_a_stuck_pass_fails_liveness_only_after_its_own_deadline() -> None:
    assert liveness_failures(_HEALTHY) == []
    assert liveness_failures(replace(_HEALTHY, longest_pass_ms=PASS_TIMEOUT_MS)) == []
    [failure] = liveness_failures(replace(_HEALTHY, longest_pass_ms=PASS_MS_MAX + 1))
    assert "pass" in failure


def test_missed_resyncs_fail_liveness() -> None:
    assert liveness_failures(replace(_HEALTHY, since_resync_ms=1_700_000)) == []
    [failure] = liveness_failures(replace(_HEALTHY, since_resync_ms=1_900_000))
    assert "resync" in failure


def test_a_dead_watch_fails_liveness() -> None:
    [failure] = liveness_failures(replace(_HEALTHY, dead_watches=2))
    assert "2 watches" in failure


def test_clusters_of_another_operator_are_listed_up_to_a_limit() -> None:
    left = tuple(f"shop/c{number}" for number in range(9))
    [text] = readiness_failures(replace(_HEALTHY, left_to_others=left))
    assert text.endswith("9 clusters: shop/c0, shop/c1, shop/c2, shop/c3, shop/c4, ...")


async def _ask(port: int, path: str, host: str = "127.0.0.1") -> tuple[int, str]:
    async with (
        aiohttp.ClientSession() as session,
        session.get(f"http://{host}:{port}{path}") as answer,
    ):
        return answer.status, await answer.text()


@pytest.mark.parametrize(
    ("vitals", "health", "readiness"),
    [
        (_HEALTHY, 200, 200),
        (replace(_HEALTHY, cache_filled=False), 200, 503),
        (replace(_HEALTHY, dead_watches=1), 503, 200),
        (replace(_HEALTHY, left_to_others=("shop/orders",)), 200, 503),
    ],
)
async def test_the_endpoints_report_health_and_metrics(
    vitals: Vitals, health: int, readiness: int
) -> None:
    metrics = Metrics()
    metrics.count_request("get", "pods", 200)
    metrics.on_event("pods")
    server = HealthServer(lambda: vitals, metrics.text)
    port = await server.start("127.0.0.1", 0)
    try:
        assert (await _ask(port, "/healthz"))[0] == health
        assert (await _ask(port, "/readyz"))[0] == readiness
        status, text = await _ask(port, "/metrics")
        assert status == 200
        sample = 'parti_operator_api_requests_total{resource="pods",status="200",verb="get"} 1.0'
        assert sample in text
        assert 'parti_operator_watch_last_event_timestamp_seconds{resource="pods"}' in text
    finally:
        await server.stop()


@pytest.mark.parametrize("every", ["0.0.0.0", "::"])
async def test_probes_work_over_ipv4_and_ipv6(every: str) -> None:
    server = HealthServer(lambda: _HEALTHY, Metrics().text)
    port = await server.start(every, 0)
    try:
        for host in ("127.0.0.1", "[::1]"):
            assert (await _ask(port, "/healthz", host))[0] == 200
    finally:
        await server.stop()


async def test_a_taken_port_is_an_error() -> None:
    first = HealthServer(lambda: _HEALTHY, Metrics().text)
    port = await first.start("127.0.0.1", 0)
    second = HealthServer(lambda: _HEALTHY, Metrics().text)
    try:
        with pytest.raises(OSError, match="Address already in use"):
            await second.start("127.0.0.1", port)
    finally:
        await second.stop()
        await first.stop()


def test_failures_of_the_operator_are_counted_from_zero() -> None:
    """Prometheus sees no increase when a series first appears with the value 1."""
    text = Metrics().text().decode()
    assert 'parti_operator_actions_total{action="EvictPod",outcome="failed"} 0.0' in text
    assert 'parti_operator_reconciles_total{outcome="failed"} 0.0' in text
    assert 'parti_operator_missed_changes_total{resource="pods"} 0.0' in text


@pytest.mark.parametrize("method", ["GetStatus", "SetIntent", "Split"])
def test_failed_calls_of_sidecars_are_counted_from_zero(method: str) -> None:
    value = Metrics().registry.get_sample_value
    labels = {"method": method, "status": "UNAVAILABLE"}
    assert value("parti_operator_sidecar_calls_failed_total", labels) == 0


@pytest.mark.slow
def test_every_request_of_the_operator_has_a_403_series_at_zero() -> None:
    rig, value = TlsRig(), Metrics().registry.get_sample_value

    async def script() -> None:
        await begun(rig)
        rig.change(sidecar={"logLevel": "debug"})
        await rig.until(lambda: ("evict", "pods") in rig.kube.calls, "rolling")

    rig.play(script)
    for verb, plural in rig.kube.calls:
        labels = {"verb": verb, "resource": plural, "status": "403"}
        assert value("parti_operator_api_requests_total", labels) == 0, labels
