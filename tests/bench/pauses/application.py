"""The application of one pod: `python -m tests.bench.pauses.application WAY [STORE]`.

Each answer holds the member's name and a number, which is the epoch or an entity's count. Handlers
of messages append their start to the file `handlers`, which all pods share. The way `load` only
sends, and appends its numbers of answered calls to the file `MEMBER.answered`.
"""

from __future__ import annotations

import asyncio
import json
import os
import re
import sys
import time
from contextlib import closing, suppress
from functools import cache, partial

import parti

LOAD_IN_FLIGHT = 512
LOAD_PAYLOAD = b"x" * 16_384
MANIFEST = {"protocol": 1, "kinds": {"Count": {"methods": {"add": "turn"}}}}


@cache
def _opened(name):
    return os.open(name, os.O_WRONLY | os.O_APPEND | os.O_CREAT)


def _answer(number):
    return f"{os.environ['PARTI_NAME']} {number}"


def _begin(key, epoch):
    os.write(_opened("handlers"), f"{time.monotonic()} {key} {epoch}\n".encode())
    return _answer(epoch).encode()


class Count(parti.Entity):
    count: int = 0

    async def add(self) -> str:
        self.count += 1
        return _answer(self.count)


async def handle(message):
    return b"" if message.payload else _begin(message.key.decode(), message.epoch)


def _respond_to_message(headers, _body):
    return _begin(headers["parti-key"], headers["parti-epoch"]) if "parti-key" in headers else b""


def _respond_to_host(_headers, body):
    if not body:
        return json.dumps(MANIFEST).encode()
    turn = json.loads(body)
    count = (turn["state"] or {}).get("count", 0) + 1
    return json.dumps({"n": turn["n"], "ok": _answer(count), "state": {"count": count}}).encode()


async def _serve_connection(respond, reader, writer):
    with closing(writer), suppress(OSError, EOFError):
        while True:
            head = await reader.readuntil(b"\r\n\r\n")
            headers = dict(re.findall(r"(\S+): (\S+)", head.decode().lower()))
            body = respond(headers, await reader.readexactly(int(headers.get("content-length", 0))))
            writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body))


async def serve_http(respond):
    serve, port = partial(_serve_connection, respond), int(os.environ["PORT"])
    server = await asyncio.start_server(serve, "127.0.0.1", port, backlog=4_096)
    await server.serve_forever()


async def send_load():
    answered = 0

    async def call_repeatedly(client, key):
        nonlocal answered
        while True:
            with suppress(parti.PartiError):
                await client.send(key=key, payload=LOAD_PAYLOAD)
                answered += 1

    async with parti.Client() as client, asyncio.TaskGroup() as group:
        for number in range(LOAD_IN_FLIGHT):
            group.create_task(call_repeatedly(client, f"load{number}"))
        while True:
            await asyncio.sleep(0.2)
            os.write(_opened(f"{os.environ['PARTI_NAME']}.answered"), b"%d\n" % answered)
            answered = 0


if __name__ == "__main__":
    way, *store = sys.argv[1:]
    if way == "sdk":
        parti.Worker(handle, concurrency="key").run_forever()
    elif way == "entity":
        parti.EntityWorker(Count, store=store[0]).run_forever()
    elif way == "load":
        asyncio.run(send_load())
    else:
        asyncio.run(serve_http(_respond_to_host if way == "host" else _respond_to_message))
