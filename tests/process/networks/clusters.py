"""Clusters on the same hosts: one is called through the SDK, and one through its gateways."""

import asyncio
import itertools
import os
import re
import signal
import subprocess
import sys
from contextlib import AsyncExitStack, closing, suppress
from functools import cached_property

import grpc.aio
import h11

import parti
from parti_common.net.addresses import join_address
from parti_common.net.credentials import load_credentials
from parti_common.net.grpc_transport import Purpose, open_channel
from parti_common.text.problems import problem_lines
from parti_proto import admin_pb2, admin_pb2_grpc
from parti_shard.keys import partition_of
from tests.parti_gateway.wire import Peer
from tests.process.history import Outcome, Sent, judge
from tests.process.load import Sender
from tests.process.networks.namespaces import ALL_HOSTS, HOSTS, ipv6
from tests.process.networks.server import LONG_KINDS
from tests.process.recorder import boottime_ns, read_executions
from tests.released.programs import TODAY
from tests.support import certificates
from tests.support.waiting import eventually

PARTITIONS_EACH = 2
VOTERS = 3
START_S = 120.0


class Cluster:
    """A member on each host. Its ports begin at `base_port`."""

    name: str
    base_port: int
    long_kinds = LONG_KINDS
    _numbers = itertools.count()

    def __init__(self, network, folder, stack: AsyncExitStack, *, tls=False):
        self.network, self.folder, self.stack = network, folder / self.name, stack
        self.hosts = network.hosts
        self.partitions = PARTITIONS_EACH * len(self.hosts)
        self.notes = self.folder / "notes"
        self.notes.mkdir(parents=True)
        self.sent: list[Sent] = []
        self.member_ports = self.base_port + 1, self.base_port + 5  # which other members dial
        self.programs = dict.fromkeys(self.hosts, TODAY)  # for the next start of each sidecar
        self.asked = self.hosts[0]  # the host whose admin API is called
        self._processes = []
        self._sidecars = {}  # by host: the process and its arguments
        self._tls_flags, self._credentials = [], None
        if tls:
            ca = certificates.authority()
            self._tls_flags = [f"--tls-dir={certificates.folder(self.folder / 'tls', ca)}"]
            admin = certificates.folder(self.folder / "admin", ca, role="admin")
            self._credentials = load_credentials(admin)

    def address(self, host, offset):
        return join_address(ipv6(host, self.network.last[host]), self.base_port + offset)

    async def start(self, lease_ms, flags_of):
        """Start the members, and wait until each owns an equal share."""
        first = ["--bootstrap", f"--partitions={self.partitions}", f"--lease-ttl-ms={lease_ms}"]
        for host in self.hosts:
            ports = {
                "peer": 1,
                "admin": 2,
                "http": 3,
                "gateway-link": 5,
                "gateway": 6,
            }
            self._start_sidecar(
                host,
                f"--name={host}",
                f"--data-dir={self.folder / host}",
                f"--app-address=127.0.0.1:{self.base_port}",
                f"--advertise-address={host}.test:{self.base_port + 1}",
                *(f"--{name}-address=[::]:{self.base_port + at}" for name, at in ports.items()),
                *(first if host == HOSTS[0] else [f"--join={ALL_HOSTS}:{self.base_port + 1}"]),
                *self.flags(host),
                *flags_of(host),
                *self._tls_flags,
            )
            self.start_application(host)
        await self.until_spread()

    def _start_sidecar(self, host, *arguments):
        command = [*self.programs[host].sidecar, *arguments]
        # Releases ignore unknown variables, and certificates override `plaintext`.
        settings = {"PARTI_GATEWAY_NO_STALE_STATE": "true", "PARTI_PLAINTEXT": "true"}
        self._run(host, command, **settings, PARTI_BOOTSTRAP_LISTEN_MS="0")
        self._sidecars[host] = self._processes[-1], arguments

    def pid(self, host):
        return self._sidecars[host][0].pid

    async def stop_sidecar(self, host, how=signal.SIGTERM):
        process, _ = self._sidecars[host]
        process.send_signal(how)
        await asyncio.to_thread(process.wait, START_S)

    def restart_sidecar(self, host):
        self._start_sidecar(host, *self._sidecars[host][1])

    async def until_spread(self):
        async def is_spread():
            with suppress(grpc.aio.AioRpcError):
                members = await self.members()
                shares = [each.partitions_owned for each in members]
                voters = sum(each.role == "voter" for each in members)
                return (shares, voters) == ([PARTITIONS_EACH] * len(self.hosts), VOTERS)

        await eventually(is_spread, f"the cluster {self.name} has formed", START_S)

    def spawn(self, host, module, *arguments, **variables):
        self._run(host, [sys.executable, "-m", module, *map(str, arguments)], **variables)

    def _run(self, host, command, **variables):
        """Start a process. It ends with the process namespace of the scenario."""
        command = [*self.network.on(host), *command]
        with (self.folder / f"{host}.log").open("ab") as log:
            process = subprocess.Popen(
                command, env=os.environ | variables, stdout=log, stderr=log, start_new_session=True
            )
        self._processes.append(process)

    async def ask(self, method, request, host=""):
        address = self.address(host or self.asked, 2)
        channel = open_channel(address, Purpose.CALLS, self._credentials, connect_ms=10_000)
        async with channel:
            return await getattr(admin_pb2_grpc.AdminStub(channel), method)(request, timeout=10)

    async def page(self, host, path):
        """Return the text of a page of the member's HTTP port."""
        return (await self.request(host, 3, path)).body.decode()

    async def request(self, host, offset, *arguments, **options):
        ip = ipv6(host, self.network.last[host])
        peer = Peer(*await asyncio.open_connection(ip, self.base_port + offset))
        with closing(peer):
            return await peer.ask(*arguments, **options)

    async def detours(self, hosts=()):
        """Return the way of each detour in the metrics, by its pair of hosts."""
        found = {}
        for host in hosts or self.hosts:
            metrics = await self.page(host, "/metrics")
            for peer, via in re.findall(r'parti_link_detour{peer="(\w+)",via="(.+)"}', metrics):
                assert f'parti_link_failing{{peer="{peer}"}} 1' in metrics
                found[host, peer] = via
        return found

    async def open_tunnels(self):
        pages = "".join([await self.page(host, "/metrics") for host in self.hosts])
        begun, ended = (
            sum(map(float, re.findall(rf'parti_rpc_{name}{{rpc="Peer.Tunnel"}} (\S+)', pages)))
            for name in ("requests_total", "seconds_count")
        )
        return begun - ended

    def new_key(self, partition):
        keys = (f"k{number}" for number in self._numbers)
        return next(key for key in keys if partition_of(key.encode(), self.partitions) == partition)

    async def members(self):
        return (await self.ask("ListMembers", admin_pb2.ListMembersRequest())).members

    async def followers(self):
        return sorted(each.name for each in await self.members() if not each.leader)

    async def leader(self):
        return next(each.name for each in await self.members() if each.leader)

    async def problems(self, host=""):
        """Return the lines with which `parti members` at this host names the problems."""
        reply = await self.ask("ListMembers", admin_pb2.ListMembersRequest(ask_members=True), host)
        return "\n".join(problem_lines(reply.members))

    async def until_reported(self, links):
        """Wait until the members report exactly these links as failing, each a pair of hosts."""
        outsider = next(host for host in self.hosts if all(host not in link for link in links))

        async def is_reported():
            lines = await self.problems(outsider)
            found = set(re.findall(r"(.+): the link to (\w+)", lines))
            return found == links and (links or not lines)

        await eventually(is_reported, f"the cluster {self.name} reports {links}", START_S)

    async def owners(self):
        """Return the host that owns each partition, or "" where none does."""
        names = {each.member_id: each.name for each in await self.members()}
        table = await self.ask("ListPartitions", admin_pb2.ListPartitionsRequest())
        return [names.get(row.owner, "") for row in table.partitions]

    async def round(self, hosts=(), *, timeout_s, padding=0):
        """Call every partition through each of the hosts at once.

        Return the pairs of host and partition whose call was not acknowledged.
        """
        pairs = list(itertools.product(hosts or self.hosts, range(self.partitions)))
        sent = await asyncio.gather(*(self.call(*pair, timeout_s, padding) for pair in pairs))
        self.sent += sent
        outcomes = zip(pairs, sent, strict=True)
        return {pair for pair, each in outcomes if each.outcome is not Outcome.ACKNOWLEDGED}

    async def until_served(self, hosts=(), *, within_s=START_S, padding=0):
        """Wait until the hosts can call every partition."""

        async def is_served():
            return not await self.round(hosts, timeout_s=2, padding=padding)

        await eventually(
            is_served, f"{hosts or 'all'} reach all of the cluster {self.name}", within_s
        )

    def judge(self):
        verdict = judge(read_executions(self.notes), self.sent, now_ns=boottime_ns())
        assert not verdict.faults, f"{self.name}: {verdict}"
        return verdict


class SdkCluster(Cluster):
    """Workers of the SDK, with a client of the SDK at each member."""

    name, base_port = "sdk", 5100

    def socket(self, host):
        return f"{self.folder}/{host}.sock"

    def flags(self, host):
        return [f"--app-socket={self.socket(host)}"]

    def start_application(self, host):
        variables = {"PARTI_MEMBER": host, "PARTI_ADDRESS": f"127.0.0.1:{self.base_port}"}
        self.spawn(host, "tests.process.networks.worker", self.notes, **variables)

    async def start(self, lease_ms, flags_of):
        await super().start(lease_ms, flags_of)
        enter = self.stack.enter_async_context
        self._senders = {
            each: await enter(Sender(each, f"unix:{self.socket(each)}")) for each in self.hosts
        }
        self._clients = {
            each: await enter(parti.Client(f"unix:{self.socket(each)}", retry=False))
            for each in self.hosts
        }

    async def long_call(self, host, partition, kind):
        client, message = self._clients[host], {"key": self.new_key(partition), "payload": kind}
        if kind == "slow":
            return (await client.send(**message, timeout=START_S)).payload
        async with client.stream(**message, timeout=START_S) as chunks:
            return b"".join([chunk async for chunk in chunks])

    async def call(self, host, partition, timeout_s, padding):
        order = "work" + " " * padding
        return await self._senders[host].send(partition=partition, order=order, timeout_s=timeout_s)


class GatewayCluster(Cluster):
    """HTTP servers behind gateways. Each request is a POST, which a gateway never repeats."""

    name, base_port = "gateway", 5200

    @cached_property
    def _keys(self):
        return {partition_of(b"k%d" % each, self.partitions): f"k{each}" for each in range(200)}

    def flags(self, _host):
        server = f"--gateway-server-url=http://127.0.0.1:{self.base_port + 8}"
        return ["--gateway-routes=/docs/{key}", server]

    def start_application(self, host):
        module = "tests.process.networks.server"
        self.spawn(host, module, self.notes, self.base_port + 8, PARTI_MEMBER=host)

    async def long_call(self, host, partition, kind):
        return (await self.request(host, 6, f"/docs/{self.new_key(partition)}/{kind}", "POST")).body

    async def call(self, host, partition, timeout_s, padding):
        number = next(self._numbers)
        name, outcome, reason, epoch = f"{host}:{number}", Outcome.UNKNOWN, "NO_ANSWER", 0
        with suppress(OSError, h11.ProtocolError):  # includes the timeout
            async with asyncio.timeout(timeout_s):
                path = f"/docs/{self._keys[partition]}/{name}"
                answer = await self.request(host, 6, path, "POST", body=bytes(padding))
            reason = answer.headers.get("parti-reason", "OK")
            if answer.status == 200:
                outcome, epoch = Outcome.ACKNOWLEDGED, int(answer.headers["epoch"])
            elif answer.headers["parti-executed"] == "no":
                outcome = Outcome.REFUSED
        return Sent(name, host, number, outcome, reason, epoch, in_order=False)


class HttpWorkerCluster(SdkCluster):
    """HTTP workers, to which the sidecar opens a new connection for each message."""

    name, long_kinds = "http", ()

    def flags(self, host):
        return [*super().flags(host), f"--worker-url=http://127.0.0.1:{self.base_port + 8}/message"]

    def start_application(self, host):
        module = "tests.process.networks.server"
        self.spawn(host, module, self.notes, self.base_port + 8, PARTI_MEMBER=host)

    async def call(self, host, partition, timeout_s, _padding):
        number, outcome = next(self._numbers), Outcome.UNKNOWN
        with suppress(parti.PartiError):
            key = self.new_key(partition)
            await self._clients[host].send(key=key, payload=b"", timeout=timeout_s)
            outcome = Outcome.ACKNOWLEDGED
        return Sent(f"{host}:{number}", host, number, outcome, "", 0, in_order=False)

    def judge(self):
        return "not judged"


class CacheCluster(SdkCluster):
    """Workers that are caches, and hand their memory over in a move. They record nothing."""

    name, long_kinds = "cache", ()

    def start_application(self, host):
        variables = {"PARTI_MEMBER": host, "PARTI_ADDRESS": f"127.0.0.1:{self.base_port}"}
        self.spawn(host, "tests.process.partitions.cache_worker", "--padding=3000000", **variables)

    async def call(self, host, partition, timeout_s, _padding):
        return await self._senders[host].send(partition=partition, timeout_s=timeout_s)

    def judge(self):
        return "not judged"
