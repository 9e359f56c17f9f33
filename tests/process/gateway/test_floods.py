"""Floods past each limit of a real gateway, whose memory is capped, are refused."""

import asyncio
import errno
import re
import resource
import socket
from collections import Counter
from contextlib import AsyncExitStack, asynccontextmanager

import pytest

from parti_gateway import limits
from parti_server.open_files import raise_limit
from parti_sidecar.gateway_main import FILES_RESERVED
from tests.parti_gateway.wire import request
from tests.process.gateway.harness import (
    CARTS,
    GRPC,
    PATIENT,
    add,
    gateway_cluster,
    grpcio_server,
)
from tests.process.limits.memory import MEMORY_BYTES_MAX, cap_memory, peak_bytes
from tests.support.raw_http2 import connect
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.long, pytest.mark.alone, pytest.mark.timeout(600)]

OVERLOADED = 503, "OVERLOADED", "no"
SLOW_STREAMS = 1_500  # their windows hold 375 MiB
POOL_STACK_BYTES = 4 * (8 << 20)  # of libuv's four threads, which start on first use
BATCH = 50  # connections that are opened at once


@asynccontextmanager
async def capped_gateway(folder, *settings, **given):
    """Yield a cluster of one member; then check that its gateway has survived within the cap."""
    raise_limit()  # for the clients, and for the server, which inherits it
    async with gateway_cluster(folder, 1, *PATIENT, *settings, **given) as harness:
        pid = harness.gateway_pid("m1")
        cap_memory(pid, POOL_STACK_BYTES)
        yield harness
        print(f"the gateway's peak is {peak_bytes(pid) >> 20} MiB")  # noqa: T201 - shown by `-rP`
        assert peak_bytes(pid) < MEMORY_BYTES_MAX
        assert harness.gateway_pid("m1") == pid
        assert "MemoryError" not in harness.cluster.files.log("m1", "sidecar").read_text()


async def fall_sick(harness, problem):
    """Let the server fail its health check, so that all requests must wait."""
    (harness.notes / "sick").touch()
    await harness.wait_log("m1", "waiting for the application", problem)


async def flood(harness, count, data, *, reads=True):
    """Return `count` clients that have each sent the data."""

    async def one():
        client = await harness.connect("m1")
        # Small buffers in the kernel keep the machine's memory out of the test.
        for option in (socket.SO_SNDBUF, socket.SO_RCVBUF):
            client.writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, option, 32 << 10)
        if not reads:
            client.writer.transport.pause_reading()
        client.send(data)
        return client

    clients = []
    while len(clients) < count:
        clients += await asyncio.gather(*(one() for _ in range(min(BATCH, count - len(clients)))))
    return clients


async def outcome(client):
    """Return 200, the gateway's refusal, or "reset". The response is not consumed."""
    try:
        head = (await client.peek_head()).decode()
    except ConnectionError:
        return "reset"
    if head.startswith("HTTP/1.1 200 "):
        return 200
    found = re.match(
        r"HTTP/1.1 (\d+) .*Parti-Reason: (\w+).*Parti-Executed: (\w+)", head, re.DOTALL
    )
    assert found, head
    return int(found[1]), found[2], found[3]


async def outcomes(clients):
    return Counter([await outcome(client) for client in clients])


async def first_outcomes(clients, count):
    """Wait until `count` clients have an outcome; return the outcomes so far."""
    tasks = [asyncio.create_task(outcome(client)) for client in clients]
    try:
        await eventually(lambda: sum(task.done() for task in tasks) >= count, f"{count} outcomes")
        return Counter(task.result() for task in tasks if task.done())
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)


async def cuts_for_memory(harness, at_least):
    async def are_counted():
        return await harness.metric("m1", "parti_gateway_cut_total", reason="memory") >= at_least

    await eventually(are_counted, f"{at_least} connections are cut for their memory")


async def serves_after(harness, clients):
    """Close the clients, and wait until the gateway serves a request for their key."""
    for client in clients:
        client.close()

    async def serves():
        return (await harness.ask("m1", "/docs/a")).status == 200

    await eventually(serves, "the gateway serves again")


async def test_connections_beyond_the_limit_get_503(tmp_path):
    async with capped_gateway(tmp_path) as harness:
        files, _ = resource.prlimit(harness.gateway_pid("m1"), resource.RLIMIT_NOFILE)
        limit = min(limits.CLIENTS_MAX, (files - FILES_RESERVED) // 2)
        admitted = await flood(harness, limit, request("/docs/a/hold"))
        assert await outcomes(admitted) == {200: limit}
        for _ in range(40):
            assert await outcomes(await flood(harness, 50, request("/docs/a"))) == {OVERLOADED: 50}
        await serves_after(harness, admitted)


async def test_waiting_requests_beyond_the_limit_get_503_and_the_others_are_served(tmp_path):
    async with capped_gateway(tmp_path, "gateway_health_path=/health/now") as harness:
        await fall_sick(harness, "503")
        data = request("/docs/a", "PUT", body=bytes(24_000))
        clients = await flood(harness, limits.WAITING_MAX + 2_000, data)
        assert await first_outcomes(clients, 2_000) == {OVERLOADED: 2_000}
        (harness.notes / "sick").unlink()
        assert await outcomes(clients) == {200: limits.WAITING_MAX, OVERLOADED: 2_000}
        await serves_after(harness, clients)


async def test_waiting_uploads_beyond_the_buffers_are_reset(tmp_path):
    """6,000 requests with 360 MB arrive while the server is unhealthy."""
    async with capped_gateway(tmp_path, "gateway_health_path=/health/now") as harness:
        await fall_sick(harness, "503")
        clients = await flood(harness, 6_000, request("/docs/a", "PUT", body=bytes(60_000)))
        endings = await first_outcomes(clients, 6_000 - limits.BUFFERED_BYTES_MAX // 60_000)
        assert endings.keys() <= {"reset", OVERLOADED}
        (harness.notes / "sick").unlink()
        await serves_after(harness, clients)


async def test_requests_beyond_the_limit_of_a_key_get_503_and_other_keys_are_served(tmp_path):
    async with capped_gateway(tmp_path, "gateway_requests_per_key_max=100") as harness:
        clients = await flood(harness, 5_000, request("/docs/a/hold"))
        assert await outcomes(clients) == {200: 100, OVERLOADED: 4_900}
        assert (await harness.ask("m1", "/docs/b")).status == 200
        await serves_after(harness, clients)


async def test_oversized_heads_get_431(tmp_path):
    """5,000 heads have 312 MiB."""
    async with capped_gateway(tmp_path) as harness:
        data = request("/docs/a", headers=f"X: {'x' * 2 * limits.HEAD_BYTES_MAX}\r\n")
        clients = await flood(harness, 5_000, data)
        assert await outcomes(clients) == {(431, "INVALID_ARGUMENT", "no"): 5_000}
        await serves_after(harness, clients)


async def test_large_heads_that_never_end_are_reset(tmp_path):
    """9,000 heads, each just within the limit, have 272 MiB. Their size or age ends them."""
    async with capped_gateway(tmp_path) as harness:
        clients = await flood(harness, 9_000, b"GET /docs/a HTTP/1.1\r\nX: " + b"x" * (31 << 10))
        assert (await first_outcomes(clients, 4_000)).keys() == {"reset"}
        await serves_after(harness, clients)


async def test_uploads_that_the_server_does_not_read_get_502(tmp_path):
    async with capped_gateway(tmp_path) as harness:
        head = request("/docs/a/ignore", "PUT", f"Content-Length: {1 << 30}\r\n")
        clients = await flood(harness, SLOW_STREAMS, head + bytes(1 << 20))
        assert (await first_outcomes(clients, 500)).keys() == {(502, "OWNER_LOST", "unknown")}
        await cuts_for_memory(harness, 500)
        await serves_after(harness, clients)


async def test_clients_that_do_not_read_their_responses_are_reset(tmp_path):
    async with capped_gateway(tmp_path) as harness:
        clients = await flood(harness, SLOW_STREAMS, request("/docs/a/endless"), reads=False)
        await cuts_for_memory(harness, 500)
        sockets = [client.writer.get_extra_info("socket") for client in clients]
        errors = Counter(each.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) for each in sockets)
        assert errors[errno.ECONNRESET] >= 500
        await serves_after(harness, clients)


async def test_waiting_calls_beyond_the_limits_are_not_executed(tmp_path):
    """11,264 calls with 540 MB arrive while the server is unhealthy, so that all must wait."""
    health = "gateway_health_path=/grpc.health.v1.Health/Check"
    given = {"command": grpcio_server(tmp_path), "routes": [CARTS]}
    async with (
        capped_gateway(tmp_path, GRPC, health, **given) as harness,
        AsyncExitStack() as stack,
    ):
        address = harness.cluster.addresses("m1").gateway
        await fall_sick(harness, "does not answer SERVING")
        calls = []
        for _ in range(11):
            client = await stack.enter_async_context(connect(address))
            for _ in range(1_024):
                calls.append(client.call("/shop.Carts/Add", ("x-tenant", "a"), body=bytes(48_000)))
                await client.writer.drain()
        await eventually(lambda: sum(not each.is_over for each in calls) <= 4_096, "the refusals")
        endings = {(each.status, each.fields["parti-executed"]) for each in calls if each.is_over}
        assert endings == {(14, "no")}
        await stack.aclose()
        (harness.notes / "sick").unlink()
        assert await add(address, "ada") == ("OK", "m1")
