"""One application for each way to serve.

    python -m tests.process.garbage.applications NAME FOLDER

Each returns the text that it gets. It fails instead if the text begins with `fail`. After
`hold7.`, it has a file in FOLDER/hold7 while it waits for FOLDER/hold7.released.
"""

from __future__ import annotations

import asyncio
import itertools
import os
import sys
import tempfile
import time
from collections.abc import AsyncIterator
from contextlib import closing, suppress
from pathlib import Path

import grpc.aio
import h11

import parti
from tests.parti_gateway.wire import SWITCHING, Peer, frame, response

POLL_S = 0.05
_IN_A_TASK = itertools.cycle([True, False, False])  # an awaited error takes another path


def _pauses(text):
    if text.startswith("fail"):
        raise ValueError("as requested")
    if text.startswith("hold"):
        folder = Path(sys.argv[2], text.partition(".")[0])
        with tempfile.NamedTemporaryFile(dir=folder):
            while not folder.with_suffix(".released").exists():
                yield POLL_S


async def echo(text):
    if text.startswith("fail") and next(_IN_A_TASK):
        await asyncio.create_task(echo("fail"))
    for pause_s in _pauses(text):
        await asyncio.sleep(pause_s)
    return text


def blocking_echo(text):
    for pause_s in _pauses(text):
        time.sleep(pause_s)
    return text


def async_worker():
    async def chunks(text):
        yield "first"
        yield await echo(text)

    async def handle(message):
        text = message.payload.decode()
        return chunks(text) if "chunks" in message.headers else await echo(text)

    parti.Worker(handle, concurrency="key").run_forever()


def plain_worker():
    def chunks(text):
        yield "first"
        yield blocking_echo(text)

    def handle(message):
        text = message.payload.decode()
        return chunks(text) if "chunks" in message.headers else blocking_echo(text)

    parti.Worker(handle, concurrency="key").run_forever()


class RefusalError(parti.EntityError):
    pass


class Log(parti.Entity):
    text: str = ""
    lengths: parti.Map[str, list[int]]

    async def turn(self, text: str) -> str:
        await self.lengths.page()
        self.lengths[text[:100]] = [len(text)]
        self.text = await echo(text)
        return text

    async def refuse(self, text: str) -> str:
        raise RefusalError(text[:4])

    async def chunks(self, text: str) -> AsyncIterator[str]:
        yield "first"
        yield await echo(text)

    @parti.resumable
    async def resumable(self, text: str) -> AsyncIterator[str]:
        yield "first"
        yield await echo(text)

    async def later(self, text: str) -> str:
        self.tell(Log.due, f"told {self.key}", text)
        self.remind(Log.due, text, after=0, name="due")
        return text

    async def due(self, text: str) -> None:
        await echo(text)

    @parti.shared
    async def read(self, text: str) -> str:
        await self.lengths.page()
        return await echo(text)

    @parti.shared
    async def nested(self, text: str) -> str:
        return await self.entity(Log, f"inner {self.key}").read(text)

    @parti.shared
    async def watch(self, text: str) -> AsyncIterator[str]:
        async for _ in self.changes():
            await self.lengths.page()
            yield await echo(text)

    @parti.shared(fan_out=True)
    async def broadcast(self, text: str) -> AsyncIterator[str]:
        async for _ in self.changes():
            yield await echo(text)


def entity_worker():
    parti.EntityWorker(Log, store=f"sqlite:///{sys.argv[2]}/entities.db").run_forever()


async def hosted_entities():
    from tests.parti_host.application import Application  # noqa: PLC0415 - slow to import

    async def read(_line, text):
        try:
            return {"ok": await echo(text)}
        except ValueError as error:
            return {"failed": str(error)}

    async def turn(line, text):
        return await read(line, text) | {"state": {"text": text}}

    async def chunks(line, text):
        yield {"chunk": text}
        yield await read(line, text)

    application = Application(port=int(os.environ["PORT"]))
    application.turns = {"turn": turn, "chunks": chunks}
    application.shared = {"read": read, "watch": read}
    application.modes = {"chunks": "stream", "watch": "watch"}
    await application.start()
    await asyncio.Event().wait()


async def http_server():
    async def serve(reader, writer):
        peer = Peer(reader, writer)
        with closing(writer), suppress(OSError, EOFError, ValueError, h11.ProtocolError):
            while request := await peer.read_request():
                if "upgrade" in request.headers:
                    peer.send(SWITCHING)
                    _, text = await peer.read_frame()
                    peer.send(frame((await echo(text.decode())).encode()))
                    return
                try:
                    peer.send(response((await echo(request.body.decode())).encode()))
                except ValueError:
                    peer.send(response(request.body, 500))

    server = await asyncio.start_server(serve, "127.0.0.1", int(os.environ["PORT"]))
    await server.serve_forever()


async def grpc_server():
    async def handle(request, _context):
        return (await echo(request.decode())).encode()

    methods = {"Echo": grpc.unary_unary_rpc_method_handler(handle)}
    server = grpc.aio.server(handlers=[grpc.method_handlers_generic_handler("shop.Carts", methods)])
    server.add_insecure_port(f"127.0.0.1:{os.environ['PORT']}")
    await server.start()
    await server.wait_for_termination()


if __name__ == "__main__" and (serving := globals()[sys.argv[1]]()):
    asyncio.run(serving)
