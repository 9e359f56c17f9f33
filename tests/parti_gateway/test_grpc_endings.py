"""A grpcio client sees the same end of a call through the gateway as directly at the server.

The client has the usual retry policy for UNAVAILABLE, so a wrong status also shows in the number of
times that the server runs the call. A slow reader keeps its window closed for over a minute.
"""

import asyncio
import json
from contextlib import asynccontextmanager

import grpc.aio
import pytest

from parti_gateway import limits
from tests.parti_gateway.grpc_rig import ADD, REFUSED_STREAM, TENANT
from tests.parti_gateway.rig import WAIT_S
from tests.support.raw_http2 import RESPONSE, message

POLICY = {
    "maxAttempts": 2,
    "initialBackoff": "0.01s",
    "maxBackoff": "0.01s",
    "backoffMultiplier": 1,
    "retryableStatusCodes": ["UNAVAILABLE"],
}
OPTIONS = [
    ("grpc.service_config", json.dumps({"methodConfig": [{"name": [{}], "retryPolicy": POLICY}]})),
    ("grpc.http2.bdp_probe", 0),  # keeps the window at 64 KiB
    ("grpc.enable_http_proxy", 0),
    ("grpc.use_local_subchannel_pool", 1),
]
# More than the client's window, and less than the gateway's.
MESSAGES = [bytes([number]) * 10_000 for number in range(20)]
NOT_A_STATUS = ("x-note", "kept")


def status(code):
    def end(served):
        head = () if served.has_head else RESPONSE
        fields = ("grpc-status", str(code)), ("grpc-message", "said%20so"), NOT_A_STATUS
        served.headers(*head, *fields, end=True)

    return end


def reset(code):
    return lambda served: served.cancel(code)


def trailers_without_status(served):
    served.headers(*(() if served.has_head else RESPONSE), NOT_A_STATUS, end=True)


def data_without_trailers(served):
    if not served.has_head:
        served.headers(*RESPONSE)
    served.write(end=True)


def status_then_reset(served):
    status(0)(served)
    served.cancel(0)


def goaway_then_status(served):
    served.peer.go_away(served.id)
    status(0)(served)


def within_a_message(end):
    def cut(served):
        if not served.has_head:
            served.headers(*RESPONSE)
            served.has_head = True
        served.write(message(b"whole")[:-2])
        end(served)

    return cut


def http_status(code):
    return lambda served: served.headers((":status", str(code)), end=True)


def close(served):
    served.peer.writer.close()


def abort(served):
    served.peer.writer.transport.abort()


# After these, the client must get every message. The others may overtake messages.
ORDERLY = {
    **{f"status {code}": status(code) for code in (0, 1, 4, 8, 13, 14, 99)},
    "trailers without a status": trailers_without_status,
    "a status and a reset": status_then_reset,
    "GOAWAY and a status": goaway_then_status,
}
ABRUPT = {
    **{f"reset {code}": reset(code) for code in (*range(14), 99) if code != REFUSED_STREAM},
    "a reset within a message": within_a_message(reset(2)),
    "a status within a message": within_a_message(status(9)),
    "data without trailers": data_without_trailers,
    "a closed connection": close,
    "an aborted connection": abort,
}
BEFORE_A_HEAD = {f"HTTP {code}": http_status(code) for code in (400, 401, 404, 429, 500, 503)}
CASES = [
    *((name, reader) for name in ORDERLY | ABRUPT for reader in ("no data", "quick", "slow")),
    *((name, "no data") for name in BEFORE_A_HEAD),
]


@asynccontextmanager
async def serving(rig, handle):
    """Run `handle` for each call that reaches the owner's server, while virtual time passes."""

    async def serve(server):
        while True:
            await handle(await rig.arrival(server))

    async def accept():
        while True:
            tasks.append(asyncio.create_task(serve(await rig.accept())))

    async def tick():
        while True:
            await asyncio.sleep(0.002)
            await rig.advance(1)

    tasks = [asyncio.create_task(accept()), asyncio.create_task(tick())]
    try:
        yield
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


async def outcome(address, request=b"", before_reading=None):
    """Return the code of a call, its messages, and what the server has said with its status."""
    async with asyncio.timeout(WAIT_S), grpc.aio.insecure_channel(address, OPTIONS) as channel:
        call, received = channel.unary_stream(ADD)(request, metadata=[TENANT]), []
        try:
            if before_reading is not None:
                await before_reading()
            async for each in call:
                received.append(each)  # noqa: PERF401 - keeps what precedes an error
        except grpc.aio.AioRpcError:
            pass
        said = (
            await call.details() == "said so",
            NOT_A_STATUS in tuple(await call.trailing_metadata()),
        )
        return await call.code(), received, said


def addresses(rig):
    """Return the address of the owner's server, and that of the origin's gateway."""
    return f"127.0.0.1:{rig.owner.server.sockets[0].getsockname()[1]}", rig.origin.address


@pytest.mark.slow_cases
@pytest.mark.parametrize(("name", "reader"), CASES)
async def test_a_call_ends_as_it_does_directly(calls, name, reader):
    end, runs = (ORDERLY | ABRUPT | BEFORE_A_HEAD)[name], []
    sent = [] if reader == "no data" else MESSAGES

    async def handle(served):
        runs.append(await served.over())
        served.has_head = bool(sent)
        if sent:
            served.headers(*RESPONSE)
            served.write(b"".join(map(message, sent)))
            await served.peer.until(lambda: not served.unsent and served.window > 10)
        end(served)

    async def pause():
        await calls.until(lambda: runs)
        if address == calls.origin.address:
            await calls.until(lambda: not calls.owner.gateway.owner.streams)
        for _ in range(3):
            await calls.advance(limits.STALL_MS // 2)

    seen = []
    async with serving(calls, handle):
        for address in addresses(calls):
            runs.clear()
            code, received, said = await outcome(
                address, before_reading=pause if reader == "slow" else None
            )
            assert received == (sent if name in ORDERLY else sent[: len(received)])
            seen.append((code, said, len(runs)))
    assert seen[1] == seen[0]
    assert len(calls.origin.logged()) == len(runs)
    await calls.settled()


@pytest.mark.slow_cases
@pytest.mark.parametrize("size_bytes", [100, 100_000, 4_000_000])
@pytest.mark.parametrize("moment", ["at its head", "at its end"])
async def test_a_call_above_the_last_stream_of_a_goaway_runs_once(calls, size_bytes, moment):
    request, arrived = bytes(range(100)) * (size_bytes // 100), []

    async def handle(served):
        arrived.append(served)
        if len(arrived) > 1 or moment == "at its end":
            await served.over()
        served.answer(b"done") if len(arrived) > 1 else served.peer.go_away(0)

    async with serving(calls, handle):
        # Directly, grpcio repeats only a call of up to 256 KiB.
        for address in addresses(calls)[size_bytes > 200_000 :]:
            arrived.clear()
            code, received, _ = await outcome(address, request)
            assert (code, received) == (grpc.StatusCode.OK, [b"done"])
            assert [each.data for each in arrived[1:]] == [message(request)]
    assert len(calls.origin.logged()) == 1
    assert calls.origin.gateway.dispatcher.copies.size_bytes == 0
