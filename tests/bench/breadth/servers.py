"""The clusters and brokers that the rows share. Each cluster has one member."""

import asyncio
import json
import os
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import Any, Final

import parti
from parti_cli.dev.cluster import DevCluster, Part
from parti_cli.dev.gateway import gateway_flags
from parti_cli.dev.member_processes import processes_of
from tests.bench.breadth.measuring import Way
from tests.bench.entities.cluster import PARTITIONS, cluster_on
from tests.bench.gateway import NGINX_CONFIG
from tests.bench.usage import descendants
from tests.feeds.servers import running
from tests.support.clusters import wait_settled
from tests.support.nginx import running_nginx
from tests.support.sdks import go_app, typescript_app

HERE: Final = Path(__file__).parent
WORKER: Final = "tests.bench.breadth.worker"


def command_in(language: str) -> list[str]:
    return go_app(HERE / "go") if language == "Go" else typescript_app(HERE / "typescript")


class Cluster(Way):
    async def start(self) -> AbstractContextManager[DevCluster]:
        raise NotImplementedError

    async def open(self) -> None:
        self.cluster = await asyncio.to_thread(self.lab.stack.enter_context, await self.start())
        member = self.cluster.member("m1")
        self.processes |= {x.pid: part.name.lower() for part, x in processes_of(member, Part.ALL)}
        self.processes |= dict.fromkeys(descendants(member.sidecar.pid), "gateway")
        self.address, self.url = member.addresses.app, f"http://{member.addresses.http}"


class Messages(Cluster):
    async def start(self) -> AbstractContextManager[DevCluster]:
        return cluster_on("[]", WORKER, 1)


class Entities(Cluster):
    language = "Python"

    async def start(self) -> AbstractContextManager[DevCluster]:
        is_hosted = self.language != "Python"
        hosted = await asyncio.to_thread(command_in, self.language) if is_hosted else ()
        url = f"sqlite:///{self.lab.folder}/{self.language}.db"
        return cluster_on(url, "tests.bench.breadth.kinds", 1, hosted=hosted)


class TypeScriptEntities(Entities):
    language = "TypeScript"


class GoEntities(Entities):
    language = "Go"


@contextmanager
def _gateway_cluster(folder: Path) -> Iterator[DevCluster]:
    with DevCluster(folder) as cluster:
        server = [*command_in("Go"), "echo"]
        cluster.up(1, worker=server, sidecar_arguments=gateway_flags(["/{key}"]))
        wait_settled(cluster)
        yield cluster


class Gateway(Cluster):
    async def start(self) -> AbstractContextManager[DevCluster]:
        return _gateway_cluster(self.lab.folder / "gateway")

    async def open(self) -> None:
        await super().open()
        self.url = f"http://{self.cluster.addresses('m1').gateway}"


class Nginx(Way):
    """nginx in front of the gateway's server."""

    async def open(self) -> None:
        member = (await self.lab.way(Gateway)).cluster.member("m1")
        # Its workers may not write to a temporary folder, so it keeps bodies in memory.
        config = f"client_body_buffer_size 2m; proxy_max_temp_file_size 0; {NGINX_CONFIG}"
        nginx = running_nginx(self.lab.folder / "nginx", config, member.worker_port)
        address, pid = self.lab.stack.enter_context(nginx)
        self.url = f"http://{address}"
        self.processes |= {pid: "nginx", member.worker.pid: "worker"}


class Feeds(Cluster):
    """A worker that reads a stream of each broker. The plain clients have streams of their own."""

    async def start(self) -> AbstractContextManager[DevCluster]:
        self.streams: dict[tuple[str, str], tuple[Any, ...]] = {}
        self.brokers = {}
        self.bytes = 0  # of all records that were published for the worker
        for kind in ("nats", "redis"):
            before = descendants(os.getpid())
            broker = self.lab.stack.enter_context(running(kind, self.lab.folder))
            self.brokers[kind] = dict.fromkeys(descendants(os.getpid()) - before, "broker")
            for reader in ("worker", "plain"):
                name = await broker.stream(PARTITIONS)
                self.streams[kind, reader] = kind, broker.address, name, PARTITIONS
        sources = [self.streams[kind, "worker"] for kind in self.brokers]
        return cluster_on(json.dumps(sources), WORKER, 1)


async def until(client: parti.Client, name: str, value: int) -> None:
    """Wait until a count of the worker has a value."""
    await client.send(key="until", payload=json.dumps([name, value]))
