"""The built-in gRPC server under a memory cap: large calls, stuck clients, a drain under load."""

import asyncio
import signal
import time
from contextlib import closing, contextmanager

import grpc
import grpc.aio
import h2.settings
import pytest

import parti
from parti_common.net.addresses import split_address
from parti_http2 import errors, frames
from parti_http2.hpack import encode_fields
from parti_http2.messages import prefixed
from parti_proto import app_pb2, app_pb2_grpc
from tests.parti_http2.echo import OPENING, REQUEST, data, frame
from tests.parti_sidecar.rpc.raw_client import RawClient
from tests.parti_sidecar.sidecar_process import sidecar
from tests.process.limits.memory import MEMORY_BYTES_MAX, cap_memory, peak_bytes
from tests.process.limits.sidecars import until_served

pytestmark = [pytest.mark.process, pytest.mark.timeout(240)]

CALLS = 1_024
CALLERS = 32


@contextmanager
def member(folder):
    """Run the only member; its messages without an owner are soon refused."""
    options = ("--partitions", "4", "--parked-age-ms-max", "2500")
    with sidecar(folder / "m", "--bootstrap", *options) as running:
        running.until(lambda: running.get("/readyz")[0] == 200)
        cap_memory(running.process.pid)
        yield running


async def send_interleaved(address, body):
    """Send all calls at once, one frame of each in turn, as far as the server's windows allow."""
    reader, writer = await asyncio.open_connection(*split_address(address))
    fields = encode_fields((dict(REQUEST) | {b":path": b"/parti.v1.Router/Send"}).items())
    sent = dict.fromkeys(range(1, 2 * CALLS, 2), 0)
    allowed = dict.fromkeys(sent, frames.INITIAL_WINDOW_BYTES)
    writer.write(
        OPENING + b"".join(frame(frames.HEADERS, frames.END_HEADERS, each, fields) for each in sent)
    )
    sendable, answered = set(sent), 0
    try:
        while answered < CALLS:
            while sendable:
                for each in list(sendable):
                    limit = min(allowed[each], len(body))
                    end = min(sent[each] + frames.PAYLOAD_BYTES_MAX, limit)
                    writer.write(data(each, body[sent[each] : end], int(end == len(body))))
                    sent[each] = end
                    if end == limit:
                        sendable.remove(each)
                    await writer.drain()
            head = await reader.readexactly(frames.HEAD_BYTES)
            payload = await reader.readexactly(frames.u32_at(head, 0) >> 8)
            kind, stream_id = head[3], frames.u32_at(head, 5)
            if kind == frames.WINDOW_UPDATE and sent.get(stream_id, len(body)) < len(body):
                allowed[stream_id] += frames.u32_at(payload, 0)
                sendable.add(stream_id)
            elif kind == frames.PING:
                writer.write(frame(frames.PING, frames.ACK, 0, payload))
            answered += kind == frames.HEADERS
    finally:
        writer.close()
    return sum(size_bytes == len(body) for size_bytes in sent.values())


async def test_1024_interleaved_calls_of_1_mb_stay_within_the_recommended_memory(tmp_path):
    """Without a worker, the messages are parked or refused."""
    request = app_pb2.SendRequest(partition=0, payload=bytes(1_000_000))
    with member(tmp_path) as running:
        body = prefixed(request.SerializeToString())
        assert await send_interleaved(running.addresses()["app"], body) == CALLS
        assert peak_bytes(running.process.pid) < MEMORY_BYTES_MAX


@pytest.mark.long
@pytest.mark.alone
async def test_a_frozen_worker_and_an_unread_stream_are_given_up(tmp_path):
    hello = app_pb2.Hello(protocol_version=1, credits=1, partition_credits=1)
    with member(tmp_path) as running:
        address, began = split_address(running.addresses()["app"]), time.monotonic()
        worker, reader = [RawClient(*await asyncio.open_connection(*address)) for _ in range(2)]
        with closing(worker.writer), closing(reader.writer):
            worker.call("/parti.v1.Worker/Attach", app_pb2.WorkerFrame(hello=hello), end=False)
            reader.h2.update_settings({h2.settings.SettingCodes.INITIAL_WINDOW_SIZE: 0})
            stream = reader.call("/parti.v1.Router/SendStream", end=False)
            reset = asyncio.ensure_future(reader.until(lambda: reader.resets, limit_s=120))
            assert b"keepalive_timeout" in await asyncio.wait_for(worker.reader.read(), 60)
            assert time.monotonic() - began >= 7
            await reset
            assert time.monotonic() - began >= 10
            assert reader.resets == {stream: errors.CANCEL}


async def test_a_drain_under_load_answers_every_message_that_ran(tmp_path):
    executed, answered, loaded = set(), set(), asyncio.Event()

    async def handle(message):
        executed.add(message.payload)
        return message.payload

    async def call_until_refused(send, caller):
        for number in range(10**9):
            payload = b"%d/%d" % (caller, number)
            try:
                reply = await send(app_pb2.SendRequest(key=payload, payload=payload), timeout=60)
            except grpc.aio.AioRpcError:
                return
            answered.add(reply.payload)
            if len(answered) > 10 * CALLERS:
                loaded.set()

    with member(tmp_path) as running:
        address = running.addresses()["app"]
        worker = asyncio.create_task(parti.Worker(handle, address=address).run())
        try:
            async with parti.Client(address) as client:
                for partition in range(4):
                    await until_served(client, partition)
            async with grpc.aio.insecure_channel(address) as channel, asyncio.TaskGroup() as group:
                for caller in range(CALLERS):
                    group.create_task(
                        call_until_refused(app_pb2_grpc.RouterStub(channel).Send, caller)
                    )
                await asyncio.wait_for(loaded.wait(), 60)
                running.process.send_signal(signal.SIGTERM)
            assert await asyncio.to_thread(running.exit_code) == 0
        finally:
            worker.cancel()
            await asyncio.wait([worker])
    assert executed - {b""} == answered
    assert "ran out of time" not in running.log
