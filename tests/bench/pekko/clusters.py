"""A cluster of parti or of Pekko on the three hosts of a `Network`, behind one interface.

Nothing here stops a process at the end: all end with the process namespace of their run.
"""

import asyncio
import os
import subprocess
import sys
import time
from collections import Counter, deque
from contextlib import AsyncExitStack, suppress
from pathlib import Path

import grpc.aio

from tests.bench.pekko.plan import PARTITIONS, TIMEOUT_S
from tests.bench.pekko.records import Records
from tests.bench.usage import resident_mib
from tests.process.networks import clusters
from tests.process.networks.clusters import START_S, VOTERS
from tests.process.networks.namespaces import HOSTS, ipv4
from tests.process.networks.scenarios import DEFAULT_LEASE_MS
from tests.programs import program
from tests.support.waiting import eventually

POLL_S = 0.01
# A JVM would otherwise size its heap by the machine's memory. Its file of counters is named by the
# process id, which is not unique among namespaces.
JVM = ("-Xmx256m", "-XX:-UsePerfData")
PEKKO = {  # the port, the settings and further options of the JVM
    "Pekko": (7355, "defaults.conf", ()),
    "tuned": (7356, "tuned.conf", ("-XX:+UseParallelGC",)),
}
# Under the light load of a fault, the optimising compiler would only take CPU time from other runs.
WITHOUT_WARM_UP = ("-XX:TieredStopAtLevel=1",)


class Application:
    """A process of `application.py` or `Member.java`."""

    def __init__(self, host, command, folder, records, **variables):
        self._host, self._records = host, records
        self._path, self._read_bytes = folder / f"{host}.records", 0
        self._replies = deque()
        with self._path.open("wb") as output, (folder / f"{host}.log").open("ab") as log:
            self.process = subprocess.Popen(
                list(map(str, command)),
                env=os.environ | variables,
                stdin=subprocess.PIPE,
                stdout=output,
                stderr=log,
                bufsize=0,
            )

    def read(self):
        """Take in the lines that the process has completed since the last call."""
        with self._path.open("rb") as output:
            output.seek(self._read_bytes)
            *lines, _ = output.read().split(b"\n")
        self._read_bytes += sum(len(line) + 1 for line in lines)
        for line in map(bytes.decode, lines):
            if line.startswith("reply "):
                self._replies.append(line.removeprefix("reply "))
            else:
                self._records.add(self._host, line)

    def reply(self):
        deadline = time.monotonic() + START_S
        while not self._replies:
            assert self.process.poll() is None, f"the writer of {self._path} has exited"
            assert time.monotonic() < deadline, f"{self._path} has no reply after {START_S:g} s"
            time.sleep(POLL_S)
            self.read()
        return self._replies.popleft()

    def ask(self, *words, takes_s=0.0):
        """Send a command and return its reply, without polling for the first `takes_s`."""
        self.process.stdin.write(f"{' '.join(map(str, words))}\n".encode())
        time.sleep(takes_s)
        return self.reply()


class Cluster:
    """Three members. The first of a member's processes is the one that belongs to the cluster."""

    member_ports: tuple[int, ...]  # which other members dial

    def __init__(self):
        self.records = Records()
        self.applications: dict[str, Application] = {}
        self.processes: dict[str, list[subprocess.Popen]] = {}

    def read(self) -> Records:
        for application in self.applications.values():
            application.read()
        return self.records

    def running(self):
        return [host for host in HOSTS if self.processes[host][0].poll() is None]

    def resident_mb(self, host):
        return sum(resident_mib(process.pid) for process in self.processes[host])

    def _until_up(self):
        for application in self.applications.values():
            assert application.reply() == "up"


class _Sidecars(clusters.Cluster):
    name, base_port = "parti", 5100

    def flags(self, _host):
        return []

    def start_application(self, _host):
        """Start nothing, because `Parti` has started the applications."""

    def sidecar(self, host):
        return self._sidecars[host][0]

    async def until_spread(self):
        async def is_spread():
            with suppress(grpc.aio.AioRpcError):
                voters = sum(each.role == "voter" for each in await self.members())
                shares = dict.fromkeys(HOSTS, PARTITIONS // len(HOSTS))
                return voters == VOTERS and Counter(await self.owners()) == shares

        await eventually(is_spread, "parti's members own equal shares", START_S)


class Parti(Cluster):
    """Sidecars with their default settings, each beside a Python application."""

    def __init__(self, network, folder):
        super().__init__()
        self._runner = asyncio.Runner()
        self._sidecars = sidecars = _Sidecars(network, folder, AsyncExitStack())
        sidecars.partitions, self.member_ports = PARTITIONS, sidecars.member_ports
        address = f"127.0.0.1:{sidecars.base_port}"
        for host in HOSTS:
            command = [*network.on(host), sys.executable, "-m", "tests.bench.pekko.application"]
            self.applications[host] = Application(
                host, [*command, TIMEOUT_S], sidecars.folder, self.records, PARTI_ADDRESS=address
            )
        self._runner.run(sidecars.start(DEFAULT_LEASE_MS, lambda _host: []))
        for host, application in self.applications.items():
            self.processes[host] = [sidecars.sidecar(host), application.process]
        self._until_up()

    def leader(self):
        """Return the host of Raft's leader."""
        return self._runner.run(self._sidecars.leader())


class Pekko(Cluster):
    """One JVM on each host. `system` is a key of `PEKKO`."""

    def __init__(self, network, folder, system, options=()):
        super().__init__()
        port, settings, own_options = PEKKO[system]
        self.member_ports = (port,)
        (folder := folder / system).mkdir()
        java = [program("java"), *JVM, *own_options, *options, "-cp", f"{program('pekko')}/*"]
        java.append(f"-Dconfig.file={Path(__file__).with_name(settings)}")
        for host in HOSTS:
            arguments = ipv4(host), ipv4(HOSTS[0]), port, PARTITIONS, TIMEOUT_S
            command = [*network.on(host), *java, "Member", *arguments]
            self.applications[host] = Application(host, command, folder, self.records)
            self.processes[host] = [self.applications[host].process]
        self._until_up()

    def leader(self):
        """Return the host on which the shard coordinator runs, which is the oldest member."""
        [host] = (host for host, each in self.applications.items() if each.ask("leads") == "true")
        return host
