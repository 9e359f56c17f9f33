"""Three nodes of parti or of Ray on loopback, with one caller, behind one interface.

The caller is on parti's leader or on Ray's head. That node never fails, because Ray's head would
need further storage to survive.
"""

import itertools
import os
import secrets
import signal
import subprocess
import sys
from collections import Counter
from contextlib import suppress

from parti_cli.dev.cluster import DevCluster
from parti_sidecar.config.settings import SETTINGS
from tests.bench.pauses.plan import RECIPES
from tests.bench.pekko.clusters import Application
from tests.bench.pekko.plan import PARTITIONS, TIMEOUT_S, probed_keys
from tests.bench.pekko.records import Records
from tests.bench.usage import descendants
from tests.process.networks.namespaces import HOSTS, require_only_loopback
from tests.programs import program
from tests.support.layout import ROOT
from tests.support.waiting import wait_until

CALLER = HOSTS[0]
_APPLICATION = ("-m", "tests.bench.ray.application")
_DEFAULTS = {
    "RAY_USAGE_STATS_ENABLED": "0",
    "RAY_AUTH_TOKEN": secrets.token_hex(32),
    "RAY_worker_niceness": "0",  # or its handlers would yield the cores to every other process
}
_TUNING = {
    "RAY_AUTH_MODE": "disabled",
    "RAY_task_events_report_interval_ms": "0",
    "RAY_enable_timeline": "0",
    "RAY_event_stats": "0",
    "RAY_enable_metrics_collection": "0",
    # A silent node is dead after about 2 s, which is parti's lease.
    "RAY_health_check_initial_delay_ms": "1000",
    "RAY_health_check_period_ms": "200",
    "RAY_health_check_timeout_ms": "500",
    "RAY_health_check_failure_threshold": "3",
}
# A silent node is dead after about 0.7 s, which is the lease of parti's recipe for new clusters.
_QUICK = {"RAY_health_check_period_ms": "50", "RAY_health_check_timeout_ms": "180"}
RAY = {"Ray": _DEFAULTS, "tuned": _DEFAULTS | _TUNING, "quick": _DEFAULTS | _TUNING | _QUICK}
PARTI = {"parti": RECIPES["defaults"], "recipe": RECIPES["new"]}
SYSTEMS = [*PARTI, *RAY]
FOR_FAULTS_ONLY = ("recipe", "quick")  # they differ from `parti` and `tuned` only in timeouts


class Cluster:
    """The caller of running nodes. Subclasses start the nodes first."""

    def __init__(self, python, system, address, folder, **variables):
        self._records = Records()
        command = [python, *_APPLICATION, system, address, TIMEOUT_S, *probed_keys()]
        self.caller = Application(CALLER, command, folder, self._records, **variables)
        wait_until(self.is_even, f"an even spread of the keys of {system}")

    def pids(self, host) -> set[int]:
        """Return the processes of a node, without the caller."""
        raise NotImplementedError

    def all_pids(self):
        return {self.caller.process.pid}.union(*map(self.pids, HOSTS))

    def is_even(self):
        """Return whether each node answers for a third of the keys."""
        keys = Counter(map(int, self.caller.ask("owners").split()))
        shares = {sum(keys[pid] for pid in self.pids(host)) for host in HOSTS}
        return shares == {PARTITIONS // len(HOSTS)}

    def read(self) -> Records:
        self.caller.read()
        return self._records

    def close(self):
        send_signal(self.all_pids(), signal.SIGKILL)


def send_signal(pids, number):
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, number)


class Parti(Cluster):
    """Sidecars with production's settings, each beside a Python worker. See `PARTI`."""

    def __init__(self, folder, system):
        dev, worker = DevCluster(folder / "dev"), [sys.executable, *_APPLICATION, "worker"]
        given = [(row.flag, PARTI[system].get(row.env_name)) for row in SETTINGS]
        settings = ["--worker-silence-ms=5000", *(f"{flag}={ms}" for flag, ms in given if ms)]
        dev.up(len(HOSTS), partitions=PARTITIONS, worker=worker, sidecar_arguments=settings)

        def roles():
            return {name: dev.status(name).raft_role for name in HOSTS}

        wait_until(lambda: set(roles().values()) == {"leader", "follower"}, "three voters")
        leader_first = sorted(dev.members(), key=lambda each: roles()[each.name] != "leader")
        self._members = dict(zip(HOSTS, leader_first, strict=True))
        super().__init__(sys.executable, "parti", leader_first[0].addresses.app, folder)

    def pids(self, host):
        return {self._members[host].sidecar.pid, self._members[host].worker.pid}


class Ray(Cluster):
    """A head and two further nodes. `system` is a key of `RAY`."""

    _numbers = itertools.count(1)  # each node has its own address and ports

    def __init__(self, folder, system):
        require_only_loopback("Ray")
        # Without this file in its home, Ray asks the clouds' metadata services where it runs.
        (folder / "ray_bootstrap_config.yaml").write_text("{}")
        self._variables = RAY[system] | {"HOME": str(folder), "PYTHONPATH": str(ROOT)}
        self._folder, self._nodes = folder, {}
        address = self._start(CALLER)
        for host in HOSTS[1:]:
            self._start(host, address)
        python = program("ray").resolve().with_name("python")
        super().__init__(python, system, address, folder, **self._variables)

    def _start(self, host, head=""):
        """Start a node, or without `head` the head itself. Return the address that a head has."""
        number, log = next(self._numbers), self._folder / f"{host}.node.log"
        ip, port = f"127.0.1.{number}", 10_000 + 100 * number
        command = [program("ray"), "start", "--block", "--disable-usage-stats", "--num-cpus=2"]
        command += ["--include-log-monitor=false", "--object-store-memory=200000000"]
        command += [f"--node-ip-address={ip}", f"--dashboard-agent-listen-port={port + 2}"]
        command += [f"--min-worker-port={port + 3}", f"--max-worker-port={port + 99}"]
        if head:
            command.append(f"--address={head}")
        else:
            command += ["--head", f"--port={port}", f"--ray-client-server-port={port + 1}"]
            command += ["--include-dashboard=false", "--no-monitor", f"--temp-dir={self._folder}"]
        environment = os.environ | self._variables | {"PYTHONUNBUFFERED": "1"}
        with log.open("wb") as output:
            node = subprocess.Popen(command, env=environment, stdout=output, stderr=output)
        self._nodes[host] = node

        def has_started():
            assert node.poll() is None, log.read_text()
            return "Ray runtime started" in log.read_text()

        wait_until(has_started, f"the start in {log}")
        return f"{ip}:{port}"

    def pids(self, host):
        """Leave out `ray start` itself, which only waits."""
        return descendants(self._nodes[host].pid)
