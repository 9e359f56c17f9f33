"""A cluster of three pods with the settings of docs/start/production.md, on a relay network.

Only the third pod is ever restarted, because a restart would hide a leak in the other two.
"""

import asyncio
import itertools
from collections.abc import Iterator
from contextlib import AsyncExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

from parti_cli.dev.gateway import gateway_flags
from parti_proto import admin_pb2
from tests.bench.soak.containers import Container, container
from tests.process.chaos.network import VIA, Network
from tests.process.pods import Pod, wait_voters
from tests.process.ports import HOST, claimed_base_port
from tests.released.programs import TODAY, Programs
from tests.support import certificates
from tests.support.sdks import go_app

PYTHON, HOSTED, GATEWAY = "python", "hosted", "gateway"
LASTING: Final = ("m1", "m2")
RESTARTED: Final = "m3"
SENDER: Final = "sender"
PARTITIONS: Final = 128
SNAPSHOT_EVERY_BYTES: Final = 1 << 20  # with the default, the log would grow for the whole hour


@dataclass(frozen=True)
class Settings:
    programs: Programs
    store: str  # the URL of the entities' database
    keep_s: int  # how long answers and idle entities are kept


class Cluster:
    """The pods of one kind of worker. The stack owns their processes, ports and cgroups."""

    def __init__(self, name: str, folder: Path, settings: Settings, stack: AsyncExitStack) -> None:
        self.name, self.folder, self.settings = name, folder / name, settings
        self._stack = stack
        base = stack.enter_context(claimed_base_port())
        self._ports = itertools.count(base)
        self._sender_ports = itertools.cycle(range(base + 100, base + 400))
        self._authority = certificates.authority()
        for role in ("member", "operator"):
            self.issue_certificate(role)
        self.pods = {pod: self._pod(pod, self._ports) for pod in (*LASTING, RESTARTED)}
        self.containers: dict[str, list[Container]] = {}  # by pod, in the order in which they stop
        self.entries = {name: pod.http for name, pod in self.pods.items()}  # for HTTP callers
        self.network = Network(self._pods_by_pid)
        stack.push_async_callback(self.network.close)

    def issue_certificate(self, role: str) -> Path:
        return certificates.folder(self.folder / role, self._authority, role=role)

    async def start(self) -> None:
        """Start all containers, bootstrap as the operator does, and wait until the pods serve."""
        await self._add(SENDER, "sidecar", [])
        for pod in self.pods.values():
            await self._add_containers(pod)
            for each in self.containers[pod.name]:
                each.start()
            await pod.wait_state("waiting", "joining")
        first = self.pods[LASTING[0]]
        request = admin_pb2.BootstrapRequest(cluster_id=self.name, partitions=PARTITIONS)
        await asyncio.to_thread(first.call, "Bootstrap", request, 30)
        await self.wait_serving()
        await wait_voters(first, len(self.pods))

    async def wait_serving(self) -> None:
        """Wait until each pod is ready, has a worker, and knows an owner for every partition."""
        for pod in self.pods.values():
            await pod.wait(partial(_serves, pod), lambda: "does not serve")

    def start_sender(self, number: int) -> Pod:
        """Start a sender with a new name and new ports. The previous one must have stopped."""
        pod = self._pod(f"{SENDER}-{number}", self._sender_ports)
        [sidecar] = self.containers[SENDER]
        sidecar.command, pod.log = self._sidecar(pod, "--role", "sender"), sidecar.log
        sidecar.start()
        return pod

    def _pod(self, name: str, ports: Iterator[int]) -> Pod:
        pod = Pod(self.folder, name, ports)
        pod.shown = str(self.folder / "operator")
        return pod

    def _sidecar(self, pod: Pod, *flags: str) -> list[str]:
        peers = ",".join(each.peer.replace(HOST, VIA) for each in self.pods.values())
        joining = ("--join", peers, "--cluster-id", self.name)
        tls = ("--tls-dir", str(self.folder / "member"))
        return [*self.settings.programs.sidecar, *pod.arguments(*joining, *tls, *flags)]

    async def _add_containers(self, pod: Pod) -> None:
        flags = ["--advertise-address", pod.peer.replace(HOST, VIA)]
        flags += ["--unhealthy-failover-ms", "4000"]
        flags += ["--snapshot-every-bytes", str(SNAPSHOT_EVERY_BYTES)]
        await self.network.add(pod.name, [int(pod.peer.rpartition(":")[2])])
        add = {PYTHON: self._add_python, HOSTED: self._add_hosted, GATEWAY: self._add_gateway}
        await add[self.name](pod, self._sidecar(pod, *flags))
        pod.log = next(x.log for x in self.containers[pod.name] if x.name.endswith("sidecar"))

    async def _add_python(self, pod: Pod, sidecar: list[str]) -> None:
        arguments = (pod.app, self.settings.store, str(self.settings.keep_s))
        worker = self.settings.programs.with_sdk("tests.bench.soak.accounts", *arguments)
        await self._add(pod.name, "worker", worker)
        await self._add(pod.name, "sidecar", sidecar)

    async def _add_hosted(self, pod: Pod, sidecar: list[str]) -> None:
        port, keep_ms = next(self._ports), str(self.settings.keep_s * 1000)
        await self._add(
            pod.name,
            "host",
            self.settings.programs.with_sdk("parti_host.main"),
            PARTI_ADDRESS=pod.app,
            PARTI_HOST_APP_URL=f"http://{HOST}:{port}",
            PARTI_HOST_STORE=self.settings.store,
            PARTI_HOST_HTTP_ADDRESS=f"{HOST}:{next(self._ports)}",
            PARTI_HOST_REMEMBER_CALLS_MS=keep_ms,
            PARTI_HOST_SLEEP_AFTER_MS=keep_ms,
        )
        app = await asyncio.to_thread(go_app, Path(__file__).with_name("go"))
        await self._add(pod.name, "app", app, PORT=str(port), PARTI_URL=f"http://{pod.http}")
        await self._add(pod.name, "sidecar", sidecar)

    async def _add_gateway(self, pod: Pod, sidecar: list[str]) -> None:
        entry, link, port = itertools.islice(self._ports, 3)
        self.entries[pod.name] = f"{HOST}:{entry}"
        await self.network.add(pod.name, [link])
        flags = [
            *gateway_flags(["/v1,query=key"]),
            *("--gateway-address", f"{HOST}:{entry}", "--gateway-link-address", f"{HOST}:{link}"),
            *("--gateway-server-url", f"http://{HOST}:{port}", "--gateway-health-path", "/health"),
            *("--gateway-requests-max", "64"),
        ]
        await self._add(
            pod.name, "sidecar", [*sidecar, *flags], PARTI_GATEWAY_NO_STALE_STATE="true"
        )
        arguments = (str(port), str(self.folder / "accounts"))
        await self._add(pod.name, "server", TODAY.with_sdk("tests.bench.soak.server", *arguments))

    async def _add(self, pod: str, part: str, command: list[str], **variables: str) -> None:
        made = container(self.folder, f"{self.name} {pod} {part}", command, variables)
        entered = await self._stack.enter_async_context(made)
        self.containers.setdefault(pod, []).append(entered)

    def _pods_by_pid(self) -> dict[int, str]:
        return {pid: pod for pod, own in self.containers.items() for x in own for pid in x.pids()}


def _serves(pod: Pod) -> bool:
    status = pod.status()
    if status is None or status.state != "ready" or not status.worker_attached:
        return False
    table = pod.call("ListPartitions", admin_pb2.ListPartitionsRequest()).partitions
    return all(row.owner for row in table)
