"""What happens to a cluster besides its users' calls. Each step gets the number of its round."""

import asyncio
import hashlib
import itertools
import shutil
import signal
import subprocess
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from random import Random
from typing import Final

import aiohttp

import parti
from parti_cli.dev.launching import import_path_environment
from parti_common.net.credentials import load_credentials
from parti_kv.limits import HISTORY_EVENTS_MAX
from parti_operator.admin_client import GrpcSidecars
from parti_proto import admin_pb2
from tests.bench.soak.callers import SdkCaller
from tests.bench.soak.clusters import LASTING, PARTITIONS, RESTARTED, SENDER, Cluster
from tests.bench.soak.records import Fault, Recorder
from tests.bench.soak.traffic import Traffic
from tests.process.chaos.ways import Condition

CUT_S: Final = 4  # longer than a lease
RECONNECT_S: Final = 3  # after a fault, for links that wait before they dial again
# The pods between which a cut holds all bytes: one link, which has a detour, or all links of a pod.
CUTS: Final = ([("m1", "m2")], [("m1", "m3"), ("m2", "m3")], [("m1", "m2"), ("m2", "m3")])
WRITES: Final = 50  # that are sent together
STORED_KEYS: Final = 2_000
VALUE_BYTES_MAX: Final = 256


class Events:
    def __init__(self, cluster: Cluster, traffic: Traffic, recorder: Recorder) -> None:
        self._cluster, self._traffic, self._recorder = cluster, traffic, recorder
        self._first = cluster.pods[LASTING[0]]
        identity = load_credentials(cluster.folder / "operator")
        self._operator = GrpcSidecars(lambda *_: None, lambda _: identity)
        self._random = Random(2)
        self._keys = itertools.count()
        self._alone = asyncio.Lock()  # faults and maintenance take turns

    async def poll(self, _: int) -> None:
        addresses = {name: pod.admin for name, pod in self._cluster.pods.items()}
        if (await self._operator.observe(addresses)).view is None:
            raise ConnectionError("no leader answered the operator")

    async def scrape(self, _: int) -> None:
        async with aiohttp.ClientSession(raise_for_status=True) as session:
            for name in LASTING:
                async with session.get(f"http://{self._cluster.pods[name].http}/metrics") as page:
                    await page.read()

    async def fill_store(self) -> None:
        """Fill the history for watches and the retained log, which would look like a leak."""
        for number in range((HISTORY_EVENTS_MAX + STORED_KEYS) // (2 * WRITES)):
            await self.store_writes(number)

    async def store_writes(self, _: int) -> None:
        """Replace the store's oldest keys by new ones, through a new client."""
        async with parti.Client(self._first.app) as client, asyncio.TaskGroup() as group:
            for key in itertools.islice(self._keys, WRITES):
                value = self._random.randbytes(self._random.randint(0, VALUE_BYTES_MAX))
                group.create_task(client.kv.put(f"soak/{key}", value))
                group.create_task(client.kv.delete(f"soak/{key - STORED_KEYS}"))

    async def sender(self, number: int) -> None:
        """Let a sender join, call and stop. Every fifth is killed."""
        async with self._alone:
            pod = self._cluster.start_sender(number)
            try:
                await pod.wait_state("ready")
                async with parti.Client(pod.app) as client:
                    for _ in range(4):
                        await self._traffic.deposit(SdkCaller(client), self._traffic.large_text())
            finally:
                await self._stop(SENDER, is_killed=number % 5 == 4)
                await asyncio.to_thread(shutil.rmtree, pod.data, ignore_errors=True)

    async def move(self, _: int) -> None:
        async with self._alone:
            members = await asyncio.to_thread(self._first.members)
            target = members[self._random.choice(LASTING)].member_id
            partition = self._random.randrange(PARTITIONS)
            request = admin_pb2.MoveRequest(partition=partition, to_member=target)
            await asyncio.to_thread(self._first.call, "Move", request)

    async def backup(self, _: int) -> None:
        folder = self._cluster.folder / "backups"
        folder.mkdir(exist_ok=True)
        command = [*self._cluster.settings.programs.cli, "backup", "save", str(folder), "--keep=2"]
        command += ["--addr", self._first.admin, "--tls-dir", self._first.shown]
        options = {"env": import_path_environment(), "capture_output": True, "timeout": 60}
        async with self._alone:
            done = await asyncio.to_thread(subprocess.run, command, **options)
        assert done.returncode == 0, done.stderr

    async def renewal(self, _: int) -> None:
        """Replace the members' certificate, and wait until all use it. This is no fault."""
        async with self._alone:
            issued = self._cluster.issue_certificate("member") / "tls.crt"
            digest = hashlib.sha256(issued.read_bytes()).hexdigest()

            def is_renewed() -> bool:
                statuses = (pod.status() for pod in self._cluster.pods.values())
                return all(x and x.tls.certificate_sha256 == digest for x in statuses)

            await self._first.wait(is_renewed, lambda: "or another pod keeps the old certificate")

    async def restart(self, number: int) -> None:
        """Restart a pod. Every third time it is killed."""
        async with self._fault():
            await self._stop(RESTARTED, is_killed=number % 3 == 1)
            for container in self._cluster.containers[RESTARTED]:
                container.start()

    async def cut(self, number: int) -> None:
        async with self._fault():
            for pair in CUTS[number % len(CUTS)]:
                self._cluster.network.change(itertools.permutations(pair), Condition(cut=True))
            try:
                await asyncio.sleep(CUT_S)
            finally:
                self._cluster.network.heal()

    async def _stop(self, pod: str, *, is_killed: bool) -> None:
        containers = self._cluster.containers[pod]
        try:
            for container in () if is_killed else containers:
                await container.stop(signal.SIGTERM)
        finally:
            await asyncio.gather(*(container.stop(signal.SIGKILL) for container in containers))

    @asynccontextmanager
    async def _fault(self) -> AsyncIterator[None]:
        async with self._alone:
            from_s = self._recorder.now_s()
            try:
                yield
                await self._cluster.wait_serving()
                await asyncio.sleep(RECONNECT_S)
            finally:
                self._recorder.add(Fault(self._cluster.name, from_s, self._recorder.now_s()))
