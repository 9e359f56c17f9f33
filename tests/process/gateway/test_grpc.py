"""Real gRPC libraries at both ends of real gateways."""

import asyncio
import itertools
from collections import Counter

import pytest

from tests.process.gateway.harness import (
    CARTS,
    GRPC,
    PATIENT,
    add,
    gateway_cluster,
    grpcio_server,
)
from tests.programs import program
from tests.support.grpc_interop import CASES, SERVICE, GrpcioCases, run
from tests.support.raw_http2 import connect, message

pytestmark = [pytest.mark.process, pytest.mark.timeout(600)]

ALL_CASES = [*CASES, "compressed_unary"]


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


def odd_metadata():
    """Yield lists of fields: of every size near grpc-java's limits, and with every odd byte."""
    for size in (*range(7_400, 8_200, 50), 10_000, 11_000, 16_000, 30_000, 40_000):
        yield [("authorization", "t" * size)]
    for count in (100, 200, 250, 900):
        yield [(f"n{number}", "") for number in range(count)]
    for length in range(5):
        for letters in itertools.product("A=, -", repeat=length):
            yield [("x-bin", "".join(letters))]
    for byte in (bytes([number]) for number in range(256)):
        yield [(b"x" + byte, b"a")]
        for name in (b"x", b"x-bin"):
            yield from ([(name, value)] for value in (byte + b"AAA", b"AAA" + byte))
    for name in ("grpc-timeout", "grpc-encoding", "grpc-trace-bin", "host", "te", "content-type"):
        yield from ([(name, value)] * 2 for value in ("", "AAAA", "-1 ?"))


@pytest.mark.external
async def test_odd_metadata_fails_only_its_own_call_at_a_grpc_java_server(tmp_path):
    home = program("grpc-client-java")
    java = [str(program("java")), "-XX:TieredStopAtLevel=1", "-cp", f"{home}:{home}/*", "Server"]
    tenant, statuses = ("x-tenant", "ada"), Counter()
    async with gateway_cluster(
        tmp_path, 1, *PATIENT, GRPC, command=java, routes=[CARTS]
    ) as harness:
        address = harness.cluster.addresses("m1").gateway
        async with connect(address) as other, connect(address) as client:
            bystander = other.open("/shop.Carts/Watch", tenant)
            await other.until(lambda: bystander.blocks, 60)
            for fields in odd_metadata():
                statuses[(await client.call("/shop.Carts/Add", tenant, *fields).over()).status] += 1
                bystander.data = b""
                bystander.write(message())
                await other.until(lambda: bystander.data or bystander.is_over)
                assert not bystander.is_over, (repr(fields)[:200], bystander.fields)
    assert statuses[0] > 500
    assert {3, 8} <= statuses.keys()  # INVALID_ARGUMENT and RESOURCE_EXHAUSTED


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
