"""The Python workers of `computing.py`. The arguments name one, and "cured" or "uncured"."""

import asyncio
import contextlib
import os
import socket
import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import parti
from tests.feeds.sources import source_of

CHUNKS = 2
cores = asyncio.Semaphore(1)


def compute(work_s: float) -> None:
    until_s = time.thread_time() + work_s
    while time.thread_time() < until_s:
        sum(range(1_000))


class BusyError(Exception):
    pass


async def in_thread(function, *arguments):
    """Compute as docs/build/cpu-bound.md advises."""
    try:
        async with asyncio.timeout(0.25):
            await cores.acquire()
    except TimeoutError:
        raise BusyError from None
    try:
        return await asyncio.to_thread(function, *arguments)
    finally:
        cores.release()


def plain(message: parti.Message) -> None:
    compute(float(message.payload))


async def on_loop(message: parti.Message) -> None:
    plain(message)


def generator(message: parti.Message):
    for _ in range(CHUNKS):
        compute(float(message.payload) / CHUNKS)
        yield b"."


async def async_generator(message: parti.Message):
    for chunk in generator(message):
        yield chunk


class Model(parti.Entity):
    calls: int = 0

    async def on_loop(self, work_s: float) -> None:
        compute(work_s)
        self.calls += 1

    async def in_any_thread(self, work_s: float) -> None:
        await asyncio.to_thread(compute, work_s)
        self.calls += 1

    async def in_one_thread(self, work_s: float) -> None:
        await in_thread(compute, work_s)
        self.calls += 1


class Requests(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        compute(float(self.rfile.read(int(self.headers["Content-Length"])) or 0))
        self.do_GET()

    def do_GET(self) -> None:
        with contextlib.suppress(OSError):
            self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")


class Server(ThreadingHTTPServer):
    request_queue_size = 1_024


def read_feed(address: str, stream: str, partitions: str, port: str, **options) -> None:
    """Handle records, and write the number of each to this port when it is done."""

    def handle(message: parti.Message) -> None:
        number, work_s = message.payload.split()
        compute(float(work_s))
        done.sendall(number + b"\n")

    with socket.create_connection(("127.0.0.1", int(port))) as done:
        done.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        source = source_of("redis", address, stream, int(partitions))
        parti.Worker(handle, sources=[source], **options).run_forever()


def main(name: str, cure: str, *arguments: str) -> None:
    options = {"concurrency": "key"} | ({"threads": 1} if cure == "cured" else {})
    if name == "entities":
        parti.EntityWorker(Model, store=arguments[0]).run_forever()
    elif name == "http":
        Server(("127.0.0.1", int(os.environ["PORT"])), Requests).serve_forever()
    elif name == "feed":
        read_feed(*arguments, **options)
    else:
        parti.Worker(globals()[name], **options).run_forever()


if __name__ == "__main__":
    main(*sys.argv[1:])
