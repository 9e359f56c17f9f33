"""Real brokers on loopback: nats-server, redis-server and Apache Kafka."""

import asyncio
import contextlib
import itertools
import os
import secrets
import socket
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from pathlib import Path
from typing import Any

from aiokafka import TopicPartition
from aiokafka.admin import AIOKafkaAdminClient, NewTopic, RecordsToDelete
from nats import connect, errors
from redis.asyncio import Redis

from parti.feeds import SourceError
from parti.nats import prepare, stream_config
from parti.nats._server import ApiError, Server
from parti_cli.lock import exec_child
from tests.feeds.sources import source_of
from tests.process.ports import HOST, claimed_base_port
from tests.programs import program
from tests.support.waiting import eventually

START_S = 90.0
USER, PASSWORD = "shop", "open/sesame@1"


def certificate(folder: Path) -> Path:
    """Return a file with a key and a self-signed certificate for loopback."""
    if not (path := folder / "tls.pem").exists():
        command = ["openssl", "req", "-x509", "-nodes", "-subj", "/CN=broker", "-keyout", "-"]
        command += ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1"]
        command += ["-addext", f"subjectAltName=IP:{HOST}"]
        created = subprocess.run(command, check=True, capture_output=True, timeout=START_S)
        path.write_bytes(created.stdout)
    return path


class Broker:
    kind: str
    arguments: tuple[object, ...] = ()

    def __init__(self, folder: Path, port: int) -> None:
        self.folder = folder
        self.port = port
        self.address = f"{HOST}:{port}"
        self.relayed_port = port  # for a relay, which listens at `port + 1`
        self.secured_port = port
        self._process: subprocess.Popen[bytes] | None = None
        folder.mkdir(parents=True, exist_ok=True)

    def command(self) -> list[object]: ...

    def secure(self) -> None:
        """Require TLS and a password from the next start on."""

    async def create(self, name: str, partitions: int) -> None: ...

    async def delete(self, name: str) -> None: ...

    async def trim(self, name: str, keep: int) -> None:
        """Delete all but the last `keep` records of a stream with one partition."""

    async def stream(self, partitions: int = 1) -> str:
        name = f"s{secrets.token_hex(4)}"
        await self.create(name, partitions)
        return name

    def source(self, name: str, partitions: int = 1) -> Any:
        return source_of(self.kind, self.address, name, partitions)

    def start(self) -> None:
        """Start the server. Call this in the main thread: the server dies with its parent
        thread.
        """
        command = [sys.executable, "-I", "-S", exec_child.__file__, os.getpid(), *self.command()]
        log = self.folder / "log"
        with log.open("ab") as output:
            # Linux shares CPU time by session, and each sidecar has its own session.
            self._process = subprocess.Popen(
                list(map(str, command)), stdout=output, stderr=output, start_new_session=True
            )
        deadline = time.monotonic() + START_S
        while True:
            with contextlib.suppress(OSError), socket.create_connection((HOST, self.port)):
                return
            assert self._process.poll() is None, log.read_text()
            assert time.monotonic() < deadline, log.read_text()
            time.sleep(0.02)

    def signal(self, number: int) -> None:
        assert self._process is not None
        self._process.send_signal(number)

    def wait(self) -> None:
        assert self._process is not None
        self._process.wait(START_S)

    def kill(self) -> None:
        if self._process is not None:
            self._process.kill()
            self._process.wait()


class Nats(Broker):
    kind = "nats"
    program_name = "nats-server"

    def command(self) -> list[object]:
        own = ["-js", "-a", HOST, "-p", self.port, "-sd", self.folder]
        return [program(self.program_name), *own, *self.arguments]

    def secure(self) -> None:
        files = (f"--tls{one}={certificate(self.folder)}" for one in ("cert", "key", "cacert"))
        self.arguments = ("--tlsverify", *files, "--user", USER, "--pass", PASSWORD)

    async def publish(self, subject: str, *payloads: object) -> None:
        """Publish with a plain NATS client, without parti."""
        async with await connect(self.address) as client:
            for payload in payloads:
                await client.jetstream().publish(subject, str(payload).encode(), timeout=30)

    async def call(self, verb: str, name: str, body: object = None, consumer: str = "") -> Any:
        server = Server(name, self.address, {})
        try:
            return await server.call(verb, body, consumer)
        finally:
            await server.close()

    async def create(self, name: str, partitions: int, **settings: Any) -> None:
        await prepare(stream_config(name, f"{name}.*", partitions, **settings), self.address)

    async def edit(self, name: str) -> None:
        config = (await self.call("STREAM.INFO", name))["config"]
        await self.call("STREAM.UPDATE", name, config | {"description": "edited"})

    async def delete(self, name: str) -> None:
        await self.call("STREAM.DELETE", name)

    async def trim(self, name: str, keep: int) -> None:
        await self.call("STREAM.PURGE", name, {"keep": keep})


class RedisServer(Broker):
    kind = "redis"

    def command(self) -> list[object]:
        own = ["--bind", HOST, "--port", self.port, "--dir", self.folder]
        return [program("redis-server"), *own, "--save", "", "--appendonly", "yes", *self.arguments]

    def secure(self) -> None:
        own = certificate(self.folder)
        self.arguments = (
            *("--port", 0, "--tls-port", self.port),
            *("--tls-cert-file", own, "--tls-key-file", own, "--tls-ca-cert-file", own),
            *("--user", "default", "off", "--user", USER, "on", f">{PASSWORD}", "~*", "+@all"),
        )

    async def delete(self, name: str) -> None:
        async with Redis(host=HOST, port=self.port) as redis:
            await redis.delete(f"{name}:0")

    async def trim(self, name: str, keep: int) -> None:
        async with Redis(host=HOST, port=self.port) as redis:
            await redis.xtrim(f"{name}:0", keep, approximate=False)


class Kafka(Broker):
    kind = "kafka"

    def command(self) -> list[object]:
        frugal = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx512m"]
        java = [program("java"), *frugal, "-cp", program("kafka") / "*"]
        settings = self.folder / "server.properties"
        self.relayed_port, self.secured_port = self.port + 2, self.port + 4
        if settings.exists():  # a broker that was killed registers only after its session has ended
            return [*java, "kafka.Kafka", settings, "--override", "broker.session.timeout.ms=9000"]
        settings.write_text(self._settings())
        tool = ["kafka.tools.StorageTool", "format", "-t", "cGFydGktZm9yLXRlc3RzIQ", "-c"]
        subprocess.run([*java, *tool, settings], check=True, capture_output=True, timeout=START_S)
        return [*java, "kafka.Kafka", settings]

    def _settings(self) -> str:
        relay, relayed, controller, safe = (f"{HOST}:{self.port + n}" for n in (1, 2, 3, 4))
        login = "org.apache.kafka.common.security.plain.PlainLoginModule required"
        return f"""
            node.id=1
            process.roles=broker,controller
            controller.quorum.voters=1@{controller}
            controller.listener.names=CONTROLLER
            listeners=PLAINTEXT://{self.address},RELAYED://{relayed},CONTROLLER://{controller},SAFE://{safe}
            advertised.listeners=PLAINTEXT://{self.address},RELAYED://{relay},SAFE://{safe}
            listener.security.protocol.map=PLAINTEXT:PLAINTEXT,RELAYED:PLAINTEXT,CONTROLLER:PLAINTEXT,SAFE:SASL_SSL
            listener.name.safe.plain.sasl.jaas.config={login} user_{USER}="{PASSWORD}";
            sasl.enabled.mechanisms=PLAIN
            ssl.keystore.type=PEM
            ssl.keystore.location={certificate(self.folder)}
            log.dirs={self.folder / "data"}
            log.cleaner.dedupe.buffer.size=4000000
            log.cleaner.backoff.ms=200
            transaction.state.log.replication.factor=1
            transaction.state.log.min.isr=1
            transaction.state.log.num.partitions=1
            log.index.size.max.bytes=65536
            auto.create.topics.enable=false
            broker.session.timeout.ms=60000
            group.initial.rebalance.delay.ms=0
            offsets.topic.replication.factor=1
            offsets.topic.num.partitions=1
        """

    @contextlib.asynccontextmanager
    async def admin(self) -> AsyncIterator[Any]:
        admin = AIOKafkaAdminClient(bootstrap_servers=self.address)
        try:
            await admin.start()
            yield admin
        finally:
            await admin.close()

    async def create(self, name: str, partitions: int, settings: Any = None) -> None:
        async with self.admin() as admin:
            await admin.create_topics([NewTopic(name, partitions, 1, topic_configs=settings)])
            await self._until_listed(admin, name, listed=True)
        async with self.source(name) as topic:
            await topic.lag(partitions - 1, "")  # waits for its leader

    async def delete(self, name: str) -> None:
        async with self.admin() as admin:
            await admin.delete_topics([name])
            await self._until_listed(admin, name, listed=False)

    async def trim(self, name: str, keep: int) -> None:
        async with self.source(name) as topic, self.admin() as admin:
            before = int(await topic.position_at(0, None)) + 1 - keep
            await admin.delete_records({TopicPartition(name, 0): RecordsToDelete(before)})

    async def _until_listed(self, admin: Any, name: str, *, listed: bool) -> None:
        async def is_so() -> bool:
            return (name in await admin.list_topics()) == listed

        await eventually(is_so, f"topic {name} is listed: {listed}")


KINDS = {one.kind: one for one in (Nats, RedisServer, Kafka)}


async def insist(call: Callable[[], Awaitable[object]]) -> None:
    """Repeat a call until NATS accepts it."""
    patience_s = itertools.count(1)  # a call during an election is never answered

    async def worked() -> bool:
        try:
            async with asyncio.timeout(next(patience_s)):
                await call()
        except OSError, errors.Error, ApiError, SourceError:
            return False
        return True

    await eventually(worked, "JetStream has a leader", 90)


@contextlib.contextmanager
def running(kind: str, folder: Path, *, secured: bool = False) -> Iterator[Any]:
    with claimed_base_port() as port:
        broker = KINDS[kind](folder / kind, port)
        if secured:
            broker.secure()
        try:
            broker.start()
            yield broker
        finally:
            broker.kill()


@contextlib.contextmanager
def started(server: Broker, *arguments: object) -> Iterator[Any]:
    """Run a server with further command-line arguments."""
    server.arguments = arguments
    try:
        server.start()
        yield server
    finally:
        server.kill()


@contextlib.contextmanager
def configured_nats(folder: Path, port: int, config: str) -> Iterator[Nats]:
    """Run a nats-server with the given configuration file."""
    server = Nats(folder, port)
    (folder / "nats.conf").write_text(config)
    with started(server, "-c", folder / "nats.conf"):
        yield server


class RedisSentinel(Broker):
    """Watches port `arguments[0]` as the service "shop". Other arguments are config lines."""

    kind = "redis"

    def command(self) -> list[object]:
        config = self.folder / "sentinel.conf"
        port, *lines = self.arguments
        config.write_text("\n".join([f"sentinel monitor shop {HOST} {port} 1", *map(str, lines)]))
        own = ["--bind", HOST, "--port", self.port, "--dir", self.folder]
        return [program("redis-server"), config, "--sentinel", *own]


@contextlib.contextmanager
def three_nats_servers(folder: Path) -> Iterator[list[Nats]]:
    with claimed_base_port() as port, contextlib.ExitStack() as stack:
        routes = [f"nats://{HOST}:{port + 10 + n}" for n in range(3)]
        servers = [Nats(folder / f"n{n}", port + n) for n in range(3)]
        for server, route in zip(servers, routes, strict=True):
            names = ("--name", server.folder.name, "--cluster_name", "three")
            server.arguments = (*names, "--cluster", route, "--routes", ",".join(routes))
            stack.callback(server.kill)
            server.start()
        yield servers
