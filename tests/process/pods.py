"""Sidecars as Kubernetes runs them: separate processes that share one join list.

A pod keeps its ports and disk across restarts; `localhost:PORT` stands in for its name in the
headless service. No pod starts with --bootstrap.
"""

import asyncio
import json
import signal
import time
import urllib.error
import urllib.request
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import asynccontextmanager
from itertools import count, islice
from pathlib import Path

from parti_cli.connection import AdminConnection
from parti_cli.dev.launching import import_path_environment, log_tail
from parti_cli.errors import CliError
from parti_proto import admin_pb2
from tests.process.forking import Fork, Program
from tests.process.ports import HOST, claimed_base_port

WAIT_S = 30.0
POLL_S = 0.05
CALL_S = 5.0
PARTITIONS = 8
UNRESOLVABLE_NAMES = ("pod-9.nobody.invalid:5101",)


class Pod:
    """One sidecar and its disk."""

    def __init__(self, folder: Path, name: str, ports: Iterator[int]) -> None:
        self.name = name
        self.ports = ports  # shared by the whole test; each pod takes four
        self.data = folder / name
        self.log = folder / f"{name}.log"
        own = [f"{HOST}:{port}" for port in islice(ports, 4)]
        self.app, self.peer, self.admin, self.http = own
        self.dns_name = self.peer.replace(HOST, "localhost")
        self.process: Fork | None = None
        self.shown = ""  # the client certificate folder for admin calls, if any

    def start(self, *flags: str) -> None:
        """Start the container. With `--bootstrap`, it listens first only if a flag says so."""
        assert self.process is None, f"{self.name} runs"
        environment = {**import_path_environment(), "PARTI_BOOTSTRAP_LISTEN_MS": "0"}
        program = Program("parti_sidecar.main", self.arguments(*flags), environment)
        self.process = Fork(program, self.log)

    def arguments(self, *flags: str) -> list[str]:
        """Return the pod's sidecar arguments, which all versions accept."""
        addresses = (
            *("--app-address", self.app, "--peer-address", self.peer),
            *("--admin-address", self.admin, "--http-address", self.http),
        )
        own = ("--name", self.name, "--data-dir", str(self.data), "--log-format", "human")
        return [*own, *addresses, *flags]

    def terminate(self) -> None:
        """Send SIGTERM."""
        assert self.process is not None
        self.process.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        """Send SIGKILL and wait for the exit."""
        if self.process is not None:
            self.process.send_signal(signal.SIGKILL)
            self.process.wait(WAIT_S)
            self.process = None

    async def ended(self, timeout_s: float = WAIT_S) -> int:
        """Wait until the process exits by itself, and return its exit code."""
        assert self.process is not None
        code = await asyncio.to_thread(self.process.wait, timeout_s)
        self.process = None
        return code

    def call(self, method: str, request: object, timeout_s: float = CALL_S) -> object:
        """Call the admin API and return the reply. Raises CliError."""
        with AdminConnection(self.admin, timeout_s, self.shown) as admin:
            return admin.call(getattr(admin.stub, method), request)

    def status(self) -> admin_pb2.Status | None:
        """Return the sidecar's status, or None if it does not answer."""
        try:
            found = self.call("GetStatus", admin_pb2.GetStatusRequest())
        except CliError:
            return None
        assert isinstance(found, admin_pb2.Status)
        return found

    def members(self) -> dict[str, admin_pb2.Member]:
        """Return the members by name, as this sidecar lists them."""
        found = self.call("ListMembers", admin_pb2.ListMembersRequest())
        assert isinstance(found, admin_pb2.ListMembersReply)
        return {member.name: member for member in found.members}

    def probe(self, path: str) -> tuple[int, list[str]]:
        """Request a health probe and return its HTTP status and reasons."""
        try:
            with urllib.request.urlopen(f"http://{self.http}{path}", timeout=CALL_S) as answer:
                return answer.status, json.load(answer)["reasons"]
        except urllib.error.HTTPError as error:
            with error:
                return error.code, json.load(error)["reasons"]

    async def wait_state(self, *states: str) -> admin_pb2.Status:
        """Wait until the sidecar reports one of these states, and return its status."""
        status: admin_pb2.Status | None = None

        def there() -> bool:
            nonlocal status
            status = self.status()
            return status is not None and status.state in states

        await self.wait(there, lambda: f"is {status}, not {states}")
        assert status is not None
        return status

    async def wait_probe(self, path: str) -> None:
        """Wait until this probe succeeds."""
        await self.wait(
            lambda: self.probe(path) == (200, []), lambda: f"answers {self.probe(path)} to {path}"
        )

    async def wait(self, condition: Callable[[], bool], what: Callable[[], str]) -> None:
        """Poll a blocking condition in a thread; fail with the log on timeout or process exit."""
        deadline = time.monotonic() + WAIT_S
        while not await asyncio.to_thread(condition):
            assert time.monotonic() < deadline, f"{self.name} {what()}\n{log_tail(self.log)}"
            assert self.process is None or self.process.poll() is None, log_tail(self.log)
            await asyncio.sleep(POLL_S)


@asynccontextmanager
async def pods(folder: Path, *names: str) -> AsyncIterator[list[Pod]]:
    """Yield pods that are not started yet, and kill them afterwards."""
    with claimed_base_port() as base_port:
        ports = count(base_port)
        made = [Pod(folder, name, ports) for name in names]
        try:
            yield made
        except BaseException as error:
            error.add_note("\n".join(f"--- {pod.name}\n{log_tail(pod.log)}" for pod in made))
            raise
        finally:
            for pod in made:
                pod.kill()


def join_flags(all_pods: Sequence[Pod]) -> tuple[str, str]:
    """Return the --join flag for all pods, including a name that does not resolve."""
    return "--join", ",".join([*(pod.dns_name for pod in all_pods), *UNRESOLVABLE_NAMES])


async def bootstrap(pod: Pod, cluster_id: str = "uid", *, lease_ttl_ms: int = 0) -> None:
    """Ask the pod to bootstrap the cluster, as the operator does."""
    await pod.wait_state("waiting", "joining")
    request = admin_pb2.BootstrapRequest(
        cluster_id=cluster_id, partitions=PARTITIONS, lease_ttl_ms=lease_ttl_ms
    )
    await asyncio.to_thread(pod.call, "Bootstrap", request)


async def running_pods(all_pods: Sequence[Pod], *flags: str, lease_ttl_ms: int = 0) -> None:
    """Start all pods, bootstrap the first, and wait until all are ready."""
    for pod in all_pods:
        pod.start(*join_flags(all_pods), "--cluster-id", "uid", *flags)
    for pod in all_pods[1:]:  # one that listens but does not answer yet would prevent the bootstrap
        await pod.wait_state("waiting", "joining")
    await bootstrap(all_pods[0], lease_ttl_ms=lease_ttl_ms)
    for pod in all_pods:
        await pod.wait_state("ready")


async def wait_voters(asked: Pod, count: int) -> None:
    """Wait for `count` voters; the leader promotes new members one at a time."""

    def enough() -> bool:
        return sum(each.role == "voter" for each in asked.members().values()) >= count

    await asked.wait(enough, lambda: f"sees fewer than {count} voters")
