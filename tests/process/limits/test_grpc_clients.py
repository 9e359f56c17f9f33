"""grpc-go, grpc-js and grpc-java against two real members under a memory cap.

Each client in `tests/support/programs/grpc_clients` reads lines `ID MODE REQUEST...`, makes the
calls concurrently, and writes lines `ID STATUS DETAILS REPLY...`. Messages are in base64. The modes
are `unary` and `gzip` for `Send`, and `stream` for `SendStream` with a half-close.
"""

import asyncio
import itertools
import random
import signal
from base64 import b64decode, b64encode
from contextlib import asynccontextmanager

import grpc
import pytest

import parti
from parti_common.net.error_details import DETAILS_KEY, error_detail
from parti_proto import app_pb2, errors_pb2
from tests.process.limits.memory import MEMORY_BYTES_MAX, peak_bytes
from tests.process.limits.sidecars import members, until_served
from tests.programs import program

pytestmark = [pytest.mark.process, pytest.mark.external, pytest.mark.timeout(1_500)]

CALLERS = 32
LIMIT_S = 150
PATIENT = ("--lease-ttl-ms=20s", "--worker-silence-ms=20s")


def command_of(language):
    if language == "go":
        return [program("grpc-client-go")]
    if language == "js":
        return ["node", program("grpc-client-js") / "client.js"]
    home = program("grpc-client-java")
    return [program("java"), "-XX:TieredStopAtLevel=1", "-cp", f"{home}:{home}/*", "Client"]


class Client:
    def __init__(self, process):
        self._process = process
        self._ids = itertools.count()
        self._calls = {}

    async def call(self, mode, *requests):
        """Return the status, its details and the replies."""
        call_id = b"%d" % next(self._ids)
        ended = self._calls[call_id] = asyncio.get_running_loop().create_future()
        words = [b64encode(each.SerializeToString()) for each in requests]
        self._process.stdin.write(b" ".join([call_id, mode.encode(), *words]) + b"\n")
        status, *messages = await ended
        details, *replies = map(b64decode, messages)
        return int(status), details, replies

    async def send(self, key, payload, mode="unary"):
        """Return the reply's payload, or None if the call fails."""
        status, _, replies = await self.call(mode, app_pb2.SendRequest(key=key, payload=payload))
        return None if status else app_pb2.SendReply.FromString(*replies).payload

    async def read(self):
        async for line in self._process.stdout:
            call_id, *words = line.removesuffix(b"\n").split(b" ")
            self._calls.pop(call_id).set_result(words)
        raise AssertionError("the client has exited")


@asynccontextmanager
async def running_client(command, address):
    pipe = asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec(
        *command, address, stdin=pipe, stdout=pipe, limit=16 << 20
    )
    try:
        async with asyncio.timeout(LIMIT_S), asyncio.TaskGroup() as group:
            client = Client(process)
            reading = group.create_task(client.read())
            yield client
            reading.cancel()
    finally:
        if process.returncode is None:
            process.kill()
        await process.communicate()


async def check_calls(client):
    for mode, size_bytes in itertools.product(("unary", "gzip"), (0, 70_000, 1_000_000)):
        payload = random.Random(size_bytes).randbytes(size_bytes)
        assert await client.send(b"key", payload, mode) == payload, (mode, size_bytes)
    keys = [b"%d" % number for number in range(1_500)]  # more than a connection's streams
    assert await asyncio.gather(*(client.send(key, key) for key in keys)) == keys
    status, details, _ = await client.call("unary", app_pb2.SendRequest(partition=99))
    assert status == grpc.StatusCode.INVALID_ARGUMENT.value[0]
    assert error_detail([(DETAILS_KEY, details)]).reason == errors_pb2.REASON_BAD_PARTITION


async def check_stream(client):
    sent = {number: b"%d" % number for number in range(1, 2_001)}
    frames = [app_pb2.SendFrame(id=[n], partition=[n % 4], payload=[sent[n]]) for n in sent]
    status, _, replies = await client.call("stream", *frames)
    results = map(app_pb2.ResultFrame.FromString, replies)
    received = {
        n: payload for each in results for n, payload in zip(each.id, each.payload, strict=True)
    }
    assert (status, received) == (0, sent)


async def answered_during_drain(client, entry):
    """Stop the entry member under load, and return the payloads that were answered."""
    answered, loaded = set(), asyncio.Event()

    async def call_until_refused(caller):
        payloads = (b"%d/%d" % (caller, number) for number in itertools.count())
        while reply := await client.send(*[next(payloads)] * 2):
            answered.add(reply)
            if len(answered) > 10 * CALLERS:
                loaded.set()

    calling = asyncio.gather(*map(call_until_refused, range(CALLERS)))
    await loaded.wait()
    assert peak_bytes(entry.process.pid) < MEMORY_BYTES_MAX
    entry.process.send_signal(signal.SIGTERM)
    await calling
    return answered


@pytest.mark.parametrize("language", ["go", "js", "java"])
async def test_a_client_is_served_and_loses_no_answer_in_a_drain(tmp_path, language):
    command, executed = command_of(language), set()

    async def handle(message):
        executed.add(message.payload)
        return message.payload

    with members(tmp_path, 2, *PATIENT) as (owner, entry):
        address = entry.addresses()["app"]
        worker = asyncio.create_task(parti.Worker(handle, address=owner.addresses()["app"]).run())
        try:
            async with parti.Client(address) as sdk:
                for partition in range(4):
                    await until_served(sdk, partition)
            async with running_client(command, address) as client:
                await check_calls(client)
                await check_stream(client)
                executed.clear()
                assert await answered_during_drain(client, entry) == executed
            assert await asyncio.to_thread(entry.exit_code) == 0
        finally:
            worker.cancel()
            await asyncio.wait([worker])
