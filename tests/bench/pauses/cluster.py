"""Three pods on the loopback interface of a network namespace, with clients for each."""

import asyncio
import json
import os
import re
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import aiohttp

import parti
from parti_cli.dev.launching import SIDECAR_COMMAND
from parti_common.net.credentials import load_credentials
from parti_common.net.grpc_transport import Purpose, open_channel
from parti_proto import admin_pb2, admin_pb2_grpc
from tests.bench.pauses.application import Count
from tests.bench.pauses.plan import ENTITY_WAYS
from tests.process.networks.namespaces import run
from tests.programs import program
from tests.support import certificates

PARTITIONS_EACH = 21
CALL_TIMEOUT_S = 5
POLL_S = 0.2
SETTLED_POLLS = 3
PORTS = ("APP", "PEER", "GATEWAY_LINK", "ADMIN", "HTTP", "GATEWAY", "HOST_HTTP")
LEARNER = 'raft_role{role="learner"}'
APPLICATION = (sys.executable, "-m", "tests.bench.pauses.application")


class Pod:
    """The processes of one member. Their group id is `base_port`, which marks their packets."""

    def __init__(self, cluster: Cluster, number: int) -> None:
        self.name, self.base_port = f"m{number}", 10_000 + 10 * number
        self.member_ports = f"{self.base_port + 1}-{self.base_port + 3}"
        self.processes: dict[str, subprocess.Popen] = {}
        self._cluster = cluster
        self._client: parti.Client | None = None

    def address(self, name: str) -> str:
        return f"127.0.0.1:{self.base_port + PORTS.index(name)}"

    def _variables(self) -> dict[str, str]:
        cluster, port = self._cluster, self.base_port + len(PORTS)
        url = f"http://127.0.0.1:{port}"
        settings = {f"{name}_ADDRESS": self.address(name) for name in PORTS}
        settings |= {"NAME": self.name, "DATA_DIR": self.name, "ADDRESS": self.address("APP")}
        if self is cluster.pods[0]:
            settings |= {"BOOTSTRAP": "true", "PARTITIONS": str(3 * PARTITIONS_EACH)}
        else:
            settings["JOIN"] = cluster.pods[0].address("PEER")
        settings |= {
            "host": {"HOST_APP_URL": url, "HOST_STORE": cluster.store},
            "http": {"WORKER_URL": f"{url}/messages", "WORKER_HEALTH_PATH": "/health"},
            "gateway": {
                "GATEWAY_SERVER_URL": url,
                "GATEWAY_ROUTES": '[{"path": "/k/{key}"}]',
                "GATEWAY_NO_STALE_STATE": "true",
            },
        }.get(cluster.way, {})
        own = {f"PARTI_{name}": value for name, value in settings.items()}
        return own | cluster.variables | {"PORT": str(port)}

    def spawn(self, part: str, *command: str) -> None:
        """Start a part of the pod, unless it is running."""
        if part in self.processes and self.processes[part].poll() is None:
            return
        folder = self._cluster.folder
        with (folder / f"{self.name}.{part}.log").open("ab") as log:
            self.processes[part] = subprocess.Popen(
                command,
                env=os.environ | self._variables(),
                cwd=folder,
                stdout=log,
                stderr=log,
                process_group=0,
                group=self.base_port,
            )

    def start(self) -> None:
        """Resume the frozen parts, and start those that have ended."""
        self.signal(signal.SIGCONT)
        self.spawn("sidecar", *SIDECAR_COMMAND)
        self.spawn("app", *APPLICATION, self._cluster.way, self._cluster.store)
        if self._cluster.way == "host":
            self.spawn("host", sys.executable, "-m", "parti_host.main")

    def signal(self, number: int, *parts: str) -> None:
        """Send a signal to these parts and their children; by default to all parts."""
        running = [self.processes[part] for part in parts or self.processes]
        running = [process for process in running if process.poll() is None]
        for process in running:
            os.killpg(process.pid, number)

    async def call(self, key: str) -> str:
        """Call a key through this pod, and return the answer."""
        way = self._cluster.way
        if way == "gateway":
            return await self._cluster.get(self.address("GATEWAY"), f"/k/{key}")
        if self._client is None:
            self._client = parti.Client(self.address("APP"))
            await self._client.__aenter__()
        if way in ENTITY_WAYS:
            return await self._client.entity(Count, key, timeout=CALL_TIMEOUT_S).add()
        return (await self._client.send(key=key, timeout=CALL_TIMEOUT_S)).payload.decode()

    async def metrics(self) -> dict[str, float]:
        text = await self._cluster.get(self.address("HTTP"), "/metrics")
        rows = re.findall(r"^parti_(\S+) (\S+)$", text, re.MULTILINE)
        return {name: float(value) for name, value in rows}

    def events(self, name: str) -> list[dict]:
        """Return the events of this name in the sidecar's log."""
        lines = (self._cluster.folder / f"{self.name}.sidecar.log").read_text().splitlines()
        return [json.loads(line) for line in lines if f'"{name}"' in line]

    async def close(self) -> None:
        self.signal(signal.SIGKILL)
        for process in self.processes.values():
            process.wait()
        if self._client is not None:
            with suppress(TimeoutError):
                await asyncio.wait_for(self._client.close(), POLL_S)


class Cluster:
    """Three pods whose sidecars and entity hosts get `variables`."""

    def __init__(self, folder: Path, way: str, variables: dict[str, str], store: str, *, tls: bool):
        self.folder, self.way, self.store, self.variables = folder, way, store, dict(variables)
        (folder / "handlers").touch()
        self._credentials = None
        if tls:
            ca = certificates.authority()
            self.variables["PARTI_TLS_DIR"] = str(certificates.folder(folder / "tls", ca))
            operator = certificates.folder(folder / "operator", ca, role="operator")
            self._credentials = load_credentials(operator)
        self.pods = [Pod(self, number) for number in (1, 2, 3)]
        self._http = aiohttp.ClientSession(
            connector=aiohttp.TCPConnector(limit=0),
            timeout=aiohttp.ClientTimeout(CALL_TIMEOUT_S),
            raise_for_status=True,
        )

    async def get(self, address: str, path: str) -> str:
        async with self._http.get(f"http://{address}{path}") as response:
            return await response.text()

    async def settle(self, within_s: float) -> Pod | None:
        """Start all pods. Return the leader once all vote and own equal shares, or else None."""
        for pod in self.pods:
            pod.start()
        leaders: list[Pod | None] = []
        with suppress(TimeoutError):
            async with asyncio.timeout(within_s):
                while len(leaders) < SETTLED_POLLS or None in leaders[-SETTLED_POLLS:]:
                    await asyncio.sleep(POLL_S)
                    leaders.append(await self._settled_leader())
                return leaders[-1]
        return None

    async def _settled_leader(self) -> Pod | None:
        try:
            found = {pod: await pod.metrics() for pod in self.pods}
        except aiohttp.ClientError, TimeoutError:
            return None
        leaders = [pod for pod, metrics in found.items() if metrics.get("raft_leader")]
        shares = {(each.get("partitions_owned"), LEARNER in each) for each in found.values()}
        return leaders[0] if len(leaders) == 1 and shares == {(PARTITIONS_EACH, False)} else None

    async def remove_cooldown(self, leader: Pod) -> None:
        """Let partitions return to a repaired pod immediately. Failover ignores the cooldown."""
        address = leader.address("ADMIN")
        channel = open_channel(address, Purpose.CALLS, self._credentials, connect_ms=10_000)
        async with channel:
            admin = admin_pb2_grpc.AdminStub(channel)
            policy = (await admin.GetStatus(admin_pb2.GetStatusRequest(), timeout=10)).policy
            policy.partition_cooldown_ms = 0
            await admin.SetPolicy(admin_pb2.SetPolicyRequest(policy=policy), timeout=10)

    def isolate(self, victim: Pod) -> None:
        """Drop all packets between this pod and the other members."""
        others = ",".join(pod.member_ports for pod in self.pods if pod is not victim)
        matches = [f"tcp {end} {victim.member_ports}" for end in ("dport", "sport")]
        matches.append(f"meta skgid {victim.base_port} tcp dport {{{others}}}")
        rules = "".join(f"{match} drop;" for match in matches)
        chain = f"chain out {{ type filter hook output priority 0; {rules} }}"
        run(program("nft"), "-f", "-", given=f"table inet pauses {{ {chain}; }}\n")

    def reconnect(self) -> None:
        run(program("nft"), "delete table inet pauses")

    def expiries(self) -> int:
        """Return how many sessions have ended under running sidecars."""
        return sum(len(pod.events("session is over")) for pod in self.pods)

    def terms(self) -> int:
        """Return how many terms have had a leader."""
        changes = (change for pod in self.pods for change in pod.events("leader changed"))
        return len({change["term"] for change in changes if change["leader"] != "none"})

    async def close(self) -> None:
        for pod in self.pods:
            await pod.close()
        await self._http.close()
