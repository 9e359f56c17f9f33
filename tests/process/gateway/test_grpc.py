"""Real gRPC libraries at both ends of real gateways."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack

import grpc
import grpc.aio
import pytest

from parti_cli.dev.cluster import Part
from parti_cli.dev.gateway import gateway_flags
from parti_cli.dev.settings import sidecar_flags
from tests.process.gateway.harness import (
    PARTITIONS,
    PATIENT,
    GatewayHarness,
    gateway_cluster,
    server_command,
)
from tests.process.harness import WAIT_S, eventually
from tests.process.limits.memory import MEMORY_BYTES_MAX, cap_memory, peak_bytes
from tests.programs import program
from tests.released.programs import RELEASE_0_3, TODAY, released
from tests.support.grpc_interop import CASES, SERVICE, GrpcioCases, run
from tests.support.raw_http2 import connect

pytestmark = [pytest.mark.process, pytest.mark.timeout(600)]

GRPC = "gateway_protocol=grpc"
CARTS = "/shop.Carts,header=x-tenant"
ALL_CASES = [*CASES, "compressed_unary"]


def grpcio_server(folder):
    return server_command("grpc_server", str(folder / "notes"))


async def add(address, key, what=b"add"):
    """Return the status of a call, and its reply or whether it was executed."""
    async with grpc.aio.insecure_channel(address, [("grpc.enable_http_proxy", 0)]) as channel:
        call = channel.unary_unary("/shop.Carts/Add")
        try:
            return "OK", (
                await call(what, metadata=[("x-tenant", key)], timeout=3 * WAIT_S)
            ).decode()
        except grpc.aio.AioRpcError as error:
            return error.code().name, error.trailing_metadata().get("parti-executed")


@pytest.mark.external
@pytest.mark.parametrize("server", ["grpc-go", "grpcio"])
async def test_the_interoperability_cases_of_three_clients_pass_two_gateways(tmp_path, server):
    go, script = program("interop_go"), program("grpc-client-js") / "interop.js"
    command = [str(go), "serve"] if server == "grpc-go" else grpcio_server(tmp_path)
    routes = [f"/{SERVICE},header=Host"]  # the clients send no metadata of their own
    async with gateway_cluster(
        tmp_path, 1, *PATIENT, GRPC, command=command, routes=routes
    ) as harness:
        cluster = harness.cluster
        sender = await asyncio.to_thread(cluster.add, sidecar_arguments=["--role", "sender"])
        address = cluster.addresses(sender).gateway
        for case in CASES:
            await run(go, address, case)
        assert (await run("node", script, address, *ALL_CASES)).split() == ALL_CASES
        cases = GrpcioCases(address)
        async with cases.channel:
            for case in ALL_CASES:
                await getattr(cases, case)()
        assert await harness.metric("m1", "parti_gateway_restarts_total") == 0


@pytest.mark.external
async def test_no_call_fails_at_a_server_with_few_streams_and_short_lived_connections(tmp_path):
    go = program("interop_go")
    given = {"command": [str(go), "serve", "short-lived"], "routes": ["/,header=x-tenant"]}
    async with gateway_cluster(tmp_path, 1, *PATIENT, GRPC, **given) as harness:
        assert int(await run(go, harness.cluster.addresses("m1").gateway, "load", "32", "2")) > 0


@pytest.mark.long
async def test_a_flood_of_calls_is_refused_under_a_memory_cap(tmp_path):
    """11,264 calls with 540 MB arrive while the server is unhealthy, so that all must wait."""
    health = "gateway_health_path=/grpc.health.v1.Health/Check"
    given = {"command": grpcio_server(tmp_path), "routes": [CARTS]}
    async with (
        gateway_cluster(tmp_path, 1, *PATIENT, GRPC, health, **given) as harness,
        AsyncExitStack() as stack,
    ):
        address, pid = harness.cluster.addresses("m1").gateway, harness.gateway_pid("m1")
        cap_memory(pid)
        (harness.notes / "sick").touch()
        await harness.wait_log("m1", "waiting for the application", "does not answer SERVING")
        calls = []
        for _ in range(11):
            client = await stack.enter_async_context(connect(address))
            for _ in range(1_024):
                calls.append(client.call("/shop.Carts/Add", ("x-tenant", "a"), body=bytes(48_000)))
                await client.writer.drain()
        await eventually(lambda: sum(not each.is_over for each in calls) <= 4_096, "the refusals")
        endings = {(each.status, each.fields["parti-executed"]) for each in calls if each.is_over}
        assert endings == {(14, "no")}
        assert peak_bytes(pid) < MEMORY_BYTES_MAX
        await stack.aclose()
        (harness.notes / "sick").unlink()
        assert await add(address, "ada") == ("OK", "m1")
        assert harness.gateway_pid("m1") == pid


async def test_health_checks_and_evictions_are_calls(tmp_path):
    hooks = (
        "gateway_health_path=/grpc.health.v1.Health/Check",
        "gateway_evict_path=/shop.Carts/Forget",
    )
    command = grpcio_server(tmp_path)
    async with gateway_cluster(
        tmp_path, 1, *PATIENT, GRPC, *hooks, command=command, routes=[CARTS]
    ) as harness:
        address = harness.cluster.addresses("m1").gateway
        assert [await add(address, "ada") for _ in range(2)] == [("OK", "m1")] * 2
        (harness.notes / "sick").touch()
        await harness.wait_log("m1", "waiting for the application", "does not answer SERVING")
        waiting = asyncio.create_task(add(address, "ada"))
        await harness.wait_metric("m1", "parti_gateway_waiting", 1)
        (harness.notes / "sick").unlink()
        assert await waiting == ("OK", "m1")
        assert harness.history("ada") == ["m1 forget", "m1 add", "m1 add", "m1 forget", "m1 add"]


@pytest.mark.external
async def test_members_and_senders_of_0_3_mix_with_new_ones_through_upgrade_and_rollback(tmp_path):
    """The servers speak HTTP/1.1. The new member has the protocol gRPC, which 0.3 lacks."""
    old, harness = released(RELEASE_0_3), GatewayHarness(tmp_path)
    cluster = harness.cluster
    cluster._sidecar_command = old.sidecar
    flags = gateway_flags(["/docs/{key}", CARTS]) + sidecar_flags(["lease_ttl_ms=20s"])

    async def all_serve_http():
        await harness.wait_spread(2, PARTITIONS)
        for owner in ("m1", "m2"):
            key, _ = await harness.key_at(owner)
            for origin in ("m1", "m2", "m3"):
                assert (await harness.ask(origin, f"/docs/{key}")).status == 200, (origin, owner)

    try:
        await harness.open(1, flags, PARTITIONS)
        cluster._sidecar_command = TODAY.sidecar
        await asyncio.to_thread(
            cluster.add, sidecar_arguments=sidecar_flags([GRPC, "gateway_wait_ms=5s"])
        )
        cluster._sidecar_command = old.sidecar
        await asyncio.to_thread(cluster.add, sidecar_arguments=["--role", "sender"])
        await harness.kill("m3", part=Part.WORKER)
        await all_serve_http()
        key, _ = await harness.key_at("m1")
        assert await add(cluster.addresses("m2").gateway, key) == ("UNAVAILABLE", "no")
        for programs in (TODAY, old):
            await harness.restart("m1", programs)
            await all_serve_http()
    except BaseException as error:
        error.add_note(harness.logs())
        raise
    finally:
        await harness.close()
