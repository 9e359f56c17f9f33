"""Coverage-guided fuzzing of a gateway with the protocol gRPC: `make fuzz`.

An input is the bytes of a client and of a server, between marks that change the speaker or cause an
event. The gateway must not raise, must send only valid HTTP/2, must give the server no metadata
`parti-*` of the client, and must keep nothing after the connections have closed.
"""

import asyncio
import importlib
import logging
import re
import socket
import sys
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import ClassVar

CLIENT, SERVER, TICK, MOVE, LEASE = b"<c>", b"<s>", b"<t>", b"<m>", b"<l>"
LEAVE, FULL, HANG_UP, BULK = b"<x>", b"<f>", b"<h>", b"<b>"
MARKS = re.compile(rb"(<[cstmlxfhb]>)")
ROUTES = '[{"path":"/a","header":"k"},{"path":"/p/{key}"},{"path":"/m","mint":true}]'
OWN = [b"parti-key", b"parti-partition", b"parti-epoch"]


def seeds():
    """Return conversations in which a call reaches the server."""
    from parti_http2 import frames as f  # noqa: PLC0415  # after atheris has hooked imports
    from tests.parti_http2.caller import RESPONSE, headers  # noqa: PLC0415
    from tests.parti_http2.echo import data, frame  # noqa: PLC0415

    def call(stream, path, *more):
        start = (b":method", b"POST"), (b":scheme", b"http"), (b":path", path)
        return headers(stream, *start, (b"content-type", b"application/grpc"), *more)

    sampled = b"traceparent", b"00-" + b"a" * 32 + b"-" + b"b" * 16 + b"-01"
    keyed = call(
        1, b"/a/B", (b"k", b"x%20"), (b"grpc-timeout", b"9S"), (b"parti-key", b"y"), sampled
    )
    evicted = SERVER + headers(1, *RESPONSE, (b"grpc-status", b"0"), end=True)
    head, status = headers(3, *RESPONSE), headers(3, (b"grpc-status", b"0"), end=True)
    return [
        keyed
        + data(1, bytes(5), f.END_STREAM)
        + evicted
        + SERVER
        + head
        + data(3, bytes(5))
        + status,
        keyed + BULK * 3 + evicted + SERVER + frame(f.RST_STREAM, 0, 3, f.u32(7)) + TICK,
        call(1, b"/p/k/B") + evicted + SERVER + frame(f.GOAWAY, 0, 0, bytes(8)) + TICK + TICK,
        call(1, b"/m/B", (b"x-forwarded-for", b"a")) + evicted + SERVER + head + MOVE + TICK + TICK,
        keyed + evicted + LEASE + SERVER + head + CLIENT + frame(f.RST_STREAM, 0, 1, f.u32(8)),
        keyed
        + evicted
        + FULL
        + SERVER
        + head
        + data(3, b"abc")
        + LEAVE
        + TICK * 3
        + FULL
        + HANG_UP,
        frame(f.SETTINGS, 0, 0, f.setting(f.INITIAL_WINDOW_SIZE, 1))
        + keyed
        + evicted
        + SERVER
        + head
        + data(3, b"abc")
        + status
        + CLIENT
        + frame(f.WINDOW_UPDATE, 0, 1, f.u32(9)),
    ]


class Transport(asyncio.Transport):
    """The client's socket, in memory."""

    def __init__(self):
        super().__init__()
        self.written, self.closed, self.protocol = b"", False, None
        self.is_paused = False

    def set_protocol(self, protocol):
        self.protocol = protocol

    def write(self, data):
        self.written += data

    def abort(self):
        self.closed = True

    close = abort

    def is_closing(self):
        return self.closed

    def get_write_buffer_size(self):
        return 0

    def set_write_buffer_limits(self, high=None, low=None):
        pass

    def write_eof(self):
        pass

    def pause_reading(self):
        self.is_paused = True

    def resume_reading(self):
        self.is_paused = False


class Conversation:
    """One gateway that owns its only partition, with one client. Its server is `listener`."""

    settings: ClassVar = {
        "routes": ROUTES,
        "evict_path": "/a/Forget",
        "traces": True,
        "speaks_grpc": True,
    }
    greeting = b"\0\0\0\4" + bytes(5)  # the server's SETTINGS
    bulk = b"\0\x40\0\0\0\0\0\0\1" + bytes(16_384)  # a full DATA frame on stream 1

    def __init__(self, listener):
        from parti_gateway import control  # noqa: PLC0415
        from parti_gateway.context import Context  # noqa: PLC0415
        from parti_gateway.gateway import Gateway  # noqa: PLC0415
        from parti_gateway.links.network import Network  # noqa: PLC0415

        self.control, self.listener = control, listener
        self.now_ms, self.epoch, self.is_full = 1_000, 0, False
        self.servers = {}  # what each connection has received
        where = {"server_host": "localhost", "server_socket": listener.getsockname()}
        context = Context(control.Settings(**where, **self.settings), lambda: self.now_ms, id)
        self.gateway = Gateway(context, Network(), lambda: None, 4)
        self.gateway.apply(control.Identity("test", 0, 1))
        self.grant()
        self.client = Transport()
        self.connect()

    def connect(self):
        from tests.parti_http2.echo import OPENING  # noqa: PLC0415

        self.gateway.clients.grpc.adopt(self.client, b"127.0.0.1", OPENING)

    def grant(self):
        control, apply = self.control, self.gateway.apply
        self.epoch += 1
        apply(control.Lease(1 << 40))
        apply(control.Start(0, self.epoch))
        apply(control.TableRows(1, [(0, 0, 1, self.epoch)], {1: 1}))

    async def play(self, mark, data):
        control, gateway = self.control, self.gateway
        server = next(reversed(self.servers), None)
        if mark == TICK:
            self.now_ms += 4_000
            gateway.tick()
        elif mark == MOVE:
            gateway.apply(control.Revoke(0, self.epoch, self.now_ms, self.now_ms + 5_000))
            self.grant()
        elif mark == LEASE:
            gateway.apply(control.Lease(0))
        elif mark == LEAVE:
            gateway.apply(control.Leave(self.now_ms + 6_000))
        elif mark == BULK:  # this keeps the inputs small
            data = self.bulk + data
        elif mark == FULL:
            self.is_full = not self.is_full
            protocol = self.client.protocol
            protocol.pause_writing() if self.is_full else protocol.resume_writing()
        if mark in (SERVER, HANG_UP) and server is not None:
            with suppress(OSError):
                server.send(data) if mark == SERVER else server.shutdown(socket.SHUT_WR)
        elif data and not self.client.closed and not self.client.is_paused:
            self.client.protocol.data_received(data)
        await self.settle()

    async def settle(self):
        for _ in range(12):
            await asyncio.sleep(0)
            with suppress(BlockingIOError):
                accepted = self.listener.accept()[0]
                accepted.setblocking(False)
                self.servers[accepted] = b""
                with suppress(OSError):
                    accepted.send(self.greeting)
        for server in self.servers:
            with suppress(OSError):
                self.servers[server] += server.recv(120 << 10)

    async def end(self):
        """Close everything, check the invariants, and return the number of calls at the server."""
        gateway = self.gateway
        self.client.protocol.connection_lost(None)
        await self.settle()
        for _ in range(3):  # evictions time out
            await self.play(TICK, b"")
        left = gateway.clients.grpc, gateway.owner, gateway.dispatcher
        counts = left[0].calls, len(left[0].timed), left[1].streams, len(left[2].waiting)
        await gateway.close()
        await self.settle()
        for server in self.servers:
            server.close()
        assert counts == (0, 0, 0, 0)
        return self.check()

    def check(self):
        from tests.parti_http2.echo import split_frames  # noqa: PLC0415

        split_frames(self.client.written)
        return sum(map(valid_calls, self.servers.values()))


def valid_calls(received):
    """Return the number of calls, except evictions, in what a server has received."""
    from parti_http2.limits import Limits  # noqa: PLC0415
    from parti_http2.server import ServerConnection  # noqa: PLC0415
    from parti_http2.stream import RequestReceived  # noqa: PLC0415

    server = ServerConnection(Limits(header_list_bytes_max=1 << 20), {})
    server.receive(received)
    assert not server.closed, server.close_reason
    requests = [e.request for e in server.take_events() if isinstance(e, RequestReceived)]
    assert len(requests) == (server.highest_id + 1) // 2, "a call is malformed"
    for request in requests:
        assert request.is_grpc()
        assert [f.name for f in request.fields if f.name.startswith(b"parti-")] == OWN
    return sum(request.path != b"/a/Forget" for request in requests)


async def converse(kind, listener, data):
    errors = []
    asyncio.get_running_loop().set_exception_handler(lambda _loop, details: errors.append(details))
    conversation = kind(listener)
    parts = [CLIENT, *MARKS.split(data)][:80]
    for mark, part in zip(parts[::2], parts[1::2], strict=True):
        await conversation.play(mark, part)
    served = await conversation.end()
    assert not errors
    return served


@contextmanager
def conversations(kind=Conversation):
    """Yield a function that plays one input, and returns how many calls have reached the server."""
    with (
        TemporaryDirectory(prefix="parti-") as folder,
        socket.create_server(f"{folder}/s", family=socket.AF_UNIX) as listener,
        asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner,
    ):
        listener.setblocking(False)
        play = partial(converse, kind, listener)
        yield lambda data: runner.get_loop().run_until_complete(play(data))


def fuzz(kind, make_seeds):
    import atheris  # noqa: PLC0415  # installed only by `make fuzz`

    with atheris.instrument_imports(include=["parti_http2", "parti_gateway"]):
        importlib.import_module("parti_gateway.gateway")
    folder, seconds = Path(sys.argv[1]), sys.argv[2]
    logging.disable()
    corpus = folder / "corpus"
    corpus.mkdir(parents=True, exist_ok=True)
    for number, seed in enumerate(make_seeds()):
        (corpus / f"seed-{number}").write_bytes(seed)
    options = [f"-max_total_time={seconds}", f"-artifact_prefix={folder}/", "-timeout=20"]
    with conversations(kind) as play:
        atheris.Setup([sys.argv[0], str(corpus), *options], lambda data: play(data) and None)
        atheris.Fuzz()


if __name__ == "__main__":
    fuzz(Conversation, seeds)
