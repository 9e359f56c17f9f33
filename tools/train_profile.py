"""The workload of a profile-guided build: `python tools/train_profile.py`.

The compiler favours the branches that this program takes, so it mixes the loads that applications
bring. It runs small clusters on loopback, and needs only the sidecar's packages and `openssl`.
"""

import argparse
import asyncio
import os
import re
import signal
import sys
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from http import HTTPStatus
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

import grpc.aio
import uvloop

import parti
from parti_cli.dev.cluster import DevCluster
from parti_cli.dev.gateway import gateway_flags
from parti_cli.dev.processes import identify, wait_ended
from parti_proto import app_pb2, app_pb2_grpc

TIMEOUT_S: Final = 120.0  # of each step; an instrumented build on a busy machine is slow
# Messages in flight, their size in bytes, and their number as a multiple of `--calls`.
MESSAGES: Final = ((1, 100, 4), (8, 1_000, 5), (48, 300, 20), (4, 100_000, 0.25))


async def echo(message: parti.Message) -> bytes:
    return message.payload


class Counter(parti.Entity):
    """The entity, whose calls also tell, remind and read."""

    count: int = 0

    async def add(self, amount: int = 1) -> int:
        self.count += amount
        return self.count

    async def add_later(self) -> None:
        self.tell(Counter.add, "total", 1)
        self.remind(Counter.add, 1, after=0.01)

    @parti.shared
    async def read(self) -> int:
        return self.count


class EchoServer(BaseHTTPRequestHandler):
    """The server behind the gateway."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.send_response(HTTPStatus.OK)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self) -> None:
        self.do_POST()

    def log_message(self, *_: object) -> None:
        """Log nothing."""


@contextmanager
def running(role: str, flags: Sequence[str] = (), *, tls: bool) -> Iterator[DevCluster]:
    """Start three members, whose workers are this program in the given role."""
    with TemporaryDirectory() as folder, DevCluster(Path(folder)) as cluster:
        cluster.up(
            3,
            partitions=32,
            worker=[sys.executable, __file__, f"--role={role}", f"--folder={folder}"],
            sidecar_arguments=["--lease-ttl-ms=10000", *flags],
            tls=tls,
            timeout_s=TIMEOUT_S,
        )
        yield cluster


async def repeat(call: Callable[[bytes], Awaitable[object]], in_flight: int, count: float) -> None:
    """Make about `count` calls, each with a key of its own."""
    keys = (b"key-%d" % number for number in range(int(count) + 1))

    async def caller() -> None:
        for key in keys:
            await call(key)

    await asyncio.gather(*(caller() for _ in range(in_flight)))


async def use_the_sdk(cluster: DevCluster, calls: int) -> None:
    """Send messages, use the store, and keep sending while a member joins and leaves."""
    async with parti.Client(cluster.addresses("m1").app) as client:

        def sending(size_bytes: int) -> Callable[[bytes], Awaitable[object]]:
            return lambda key: client.send(key=key, payload=bytes(size_bytes), timeout=TIMEOUT_S)

        for in_flight, size_bytes, factor in MESSAGES:
            await repeat(sending(size_bytes), in_flight, factor * calls)
        for in_flight, count in ((1, calls / 2), (32, 2 * calls)):
            await repeat(lambda key: client.kv.put(key, key, timeout=TIMEOUT_S), in_flight, count)
            await repeat(lambda key: client.kv.get(key, timeout=TIMEOUT_S), in_flight, count)
        moves = asyncio.create_task(asyncio.to_thread(join_and_leave, cluster))
        while not moves.done():
            await repeat(sending(100), 2, 100)
        await moves


async def use_entities(cluster: DevCluster, calls: int) -> None:
    """Call a hundred counters, with generated and with chosen ids."""
    async with parti.Client(cluster.addresses("m1").app) as client:

        def counter(key: bytes, call_id: str | None = None) -> Counter:
            return client.entity(Counter, key[-2:].decode(), timeout=TIMEOUT_S, call_id=call_id)

        for in_flight, count in ((1, calls / 4), (64, 4 * calls)):
            await repeat(lambda key: counter(key).add(), in_flight, count)
        await repeat(lambda key: counter(key, key.decode()).add(2), 16, calls / 2)
        await repeat(lambda key: counter(key).add_later(), 16, calls / 4)
        await repeat(lambda key: counter(key).read(), 16, calls)


def use_call_route(address: str, calls: int) -> None:
    """Call the counters as other languages do."""
    with closing(HTTPConnection(address, timeout=TIMEOUT_S)) as connection:
        for number in range(calls):
            connection.request("POST", f"/v1/entities/Counter/add?key={number % 100}", b"[1]")
            if not (answer := connection.getresponse().read()).strip().isdigit():
                sys.exit(f"the call route answered {answer[:200]!r} instead of a count")


def join_and_leave(cluster: DevCluster) -> None:
    cluster.remove(cluster.add(timeout_s=TIMEOUT_S), TIMEOUT_S)


async def use_grpc(address: str, calls: int) -> None:
    async with grpc.aio.insecure_channel(address, [("grpc.enable_http_proxy", 0)]) as channel:
        router = app_pb2_grpc.RouterStub(channel)  # type: ignore[no-untyped-call]

        async def send(key: bytes) -> None:
            await router.Send(app_pb2.SendRequest(key=key, payload=bytes(200)), timeout=TIMEOUT_S)

        for in_flight in (1, 16):
            await repeat(send, in_flight, calls)


def use_http(address: str, path: str, calls: int) -> None:
    """Post small bodies and some large ones to the path, which ends with a key."""
    with closing(HTTPConnection(address, timeout=TIMEOUT_S)) as connection:
        for number in range(2 * calls):
            body = bytes(200 if number % 50 else 100_000)
            connection.request("POST", f"{path}key-{number}", body)
            if (answer := connection.getresponse().read()) != body:
                sys.exit(f"{path} answered {answer[:200]!r} instead of the request's body")


def end_gateway(cluster: DevCluster, name: str) -> None:
    """Let a member's gateway process exit in order.

    A sidecar that stops kills its gateway, while the gateway of a killed sidecar exits by itself.
    """
    log, sidecar = cluster.files.log(name, "sidecar").read_text(), cluster.member(name).sidecar
    gateway = identify(int(re.findall(r"gateway process started.*?pid=(\d+)", log)[-1]))
    assert gateway is not None
    assert sidecar is not None
    os.kill(sidecar.pid, signal.SIGKILL)
    if not wait_ended(gateway, TIMEOUT_S):
        sys.exit(f"the gateway of {name} has not exited, so it has written no profile")


def train(calls: int) -> None:
    """Run all loads. A process writes its profile only when it exits in order."""
    for tls in (False, True):
        with running("worker", tls=tls) as cluster:
            uvloop.run(use_the_sdk(cluster, calls))
            uvloop.run(use_grpc(cluster.addresses("m1").app, calls))
            use_http(cluster.addresses("m1").http, "/v1/send?key=", calls)
            for name in cluster.running():
                cluster.stop_gracefully(name, TIMEOUT_S)
    with running("entities", tls=False) as cluster:
        uvloop.run(use_entities(cluster, calls))
        use_call_route(cluster.addresses("m1").http, calls)
        for name in cluster.running():
            cluster.stop_gracefully(name, TIMEOUT_S)
    with running("server", gateway_flags(["/docs/{key}"]), tls=True) as cluster:
        use_http(cluster.addresses("m1").gateway, "/docs/", calls)
        for name in cluster.running():
            end_gateway(cluster, name)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--calls", type=int, default=1_500, help="scales every load")
    parser.add_argument("--role", choices=("worker", "entities", "server"), help=argparse.SUPPRESS)
    parser.add_argument("--folder", help=argparse.SUPPRESS)
    given = parser.parse_args()
    if given.role == "worker":
        parti.Worker(echo).run_forever()
    elif given.role == "entities":
        parti.EntityWorker(Counter, store=f"sqlite:///{given.folder}/entities.db").run_forever()
    elif given.role == "server":
        ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), EchoServer).serve_forever()
    else:
        train(given.calls)


if __name__ == "__main__":
    main()
