"""Trailers, early answers and the access log between a released gateway and today's."""

import asyncio

import pytest

from parti_cli.dev.gateway import gateway_flags
from parti_cli.dev.settings import sidecar_flags
from tests.parti_gateway.wire import request
from tests.process.gateway.harness import PARTITIONS, PATIENT, GatewayHarness
from tests.released.programs import LAST_RELEASE, TODAY, released

pytestmark = [pytest.mark.process, pytest.mark.external, pytest.mark.timeout(600)]

SIZE = 2_000_000


@pytest.fixture
async def harness(tmp_path):
    """A cluster in which m1 runs the last release, and m2 runs today's sidecar."""
    harness = GatewayHarness(tmp_path)
    cluster = harness.cluster
    cluster._sidecar_command = released(LAST_RELEASE).sidecar
    flags = gateway_flags(["/docs/{key}", "/api,header=X-Tenant"]) + sidecar_flags(PATIENT)
    try:
        await harness.open(1, flags, PARTITIONS)
        cluster._sidecar_command = TODAY.sidecar
        own = sidecar_flags(["gateway_access_log=true"])
        await asyncio.to_thread(cluster.add, sidecar_arguments=own)
        await harness.wait_spread(2, PARTITIONS)
        yield harness
    finally:
        print(harness.logs())  # noqa: T201 - pytest shows it if the test has failed
        await harness.close()
        await asyncio.sleep(0)  # lets the closed connections release their sockets


async def test_an_old_origin_passes_on_the_trailers_of_a_new_owner(harness):
    key, _ = await harness.key_at("m2")
    client = await harness.connect("m1")
    client.send(request(f"/docs/{key}/trailer", headers="Connection: close\r\n"))
    assert (await client.ending())[0].endswith(b"\r\n0\r\nSum: 1\r\n\r\n")


async def test_an_upload_through_an_old_origin_continues_after_an_early_answer(harness):
    key, _ = await harness.key_at("m2")
    client = await harness.connect("m1")
    client.send(request(f"/docs/{key}/early", "POST", f"Content-Length: {SIZE}\r\n"))
    assert (await client.read_response()).status == 202
    client.send(bytes(SIZE))
    client.writer.close()
    await harness.wait_history(key, f"m2 read {SIZE}")


async def test_a_new_origin_sends_requests_and_preflights_to_an_old_owner(harness):
    key, _ = await harness.key_at("m1")
    assert (await harness.ask("m2", f"/docs/{key}/a%2Fb;c//d")).json()["member"] == "m1"
    preflight = "Origin: http://a\r\nAccess-Control-Request-Method: PUT\r\n"
    answers = [await harness.ask("m2", "/api/a", "OPTIONS", preflight) for _ in range(40)]
    assert {answer.body for answer in answers} == {b"m1", b"m2"}


async def test_a_new_origin_logs_and_counts_requests_to_owners_of_both_versions(harness):
    for owner in ("m1", "m2"):
        key, partition = await harness.key_at(owner)
        await harness.ask("m2", f"/docs/{key}?secret")
        words = f"path=/docs/{key} status=200", f"partition={partition} owner={owner}"
        await harness.wait_log("m2", "request member=m2 client=127.0.0.1 method=GET", *words)
    await harness.wait_metric("m2", "parti_gateway_responses_total", 2)
    await harness.wait_metric("m2", "parti_gateway_response_seconds_count", 2)
