"""The voters' CPU time after many members vanish: `python -m tests.bench.dead_members`, as root.

Real sidecars run with TLS and without workers, each in a network namespace. All but the three
voters are killed at once, and packets to them are dropped. That is done with detours and without.
"""

import argparse
import asyncio
import os
import signal
import subprocess
import sys
import tempfile
from contextlib import AsyncExitStack, suppress
from pathlib import Path

import grpc.aio

from parti_cli.dev.launching import import_path_environment
from tests.bench.usage import cpu_s
from tests.process.networks.clusters import VOTERS, Cluster
from tests.process.networks.namespaces import UNSHARE, Network
from tests.process.networks.scenarios import DEFAULT_LEASE_MS
from tests.programs import program
from tests.released.programs import RUNNABLE, released
from tests.support.waiting import eventually

MODULE = "tests.bench.dead_members"
START_S = 240
SETTLE_S = 5


class Sidecars(Cluster):
    """A cluster without applications."""

    name, base_port = "sidecars", 5100

    def flags(self, _host):
        return []

    def start_application(self, _host):
        pass

    async def voters(self):
        return [each.name for each in await self.members() if each.role == "voter"]

    async def until_spread(self):
        async def has_formed():
            with suppress(grpc.aio.AioRpcError):
                live = sum(bool(each.session) for each in await self.members())
                return (live, len(await self.voters())) == (len(self.hosts), VOTERS)

        await eventually(has_formed, "every member has a session", START_S)


async def measure(arguments, folder):
    """Return the voters' CPU seconds."""
    assert os.getpid() == 1, "this changes its network, so it needs namespaces of its own"
    hosts = tuple(f"m{number + 1}" for number in range(VOTERS + arguments.dead))
    network = Network(program("ip"), program("nft"), hosts=hosts)
    network.build(folder)
    cluster = Sidecars(network, folder, AsyncExitStack(), tls=True)
    if arguments.release:
        cluster.programs = dict.fromkeys(hosts, released(RUNNABLE[arguments.release]))
    await cluster.start(DEFAULT_LEASE_MS, lambda _: [f"--{arguments.side}"])
    await asyncio.sleep(SETTLE_S)
    await cluster.until_spread()
    voters = await cluster.voters()
    dead = [host for host in hosts if host not in voters]
    pids, cluster.asked = list(map(cluster.pid, voters)), voters[0]
    network.drop(*(f'{side} "{host}"' for host in dead for side in ("iifname", "oifname")))
    before_s = cpu_s(pids)
    for host in dead:
        os.kill(cluster.pid(host), signal.SIGKILL)
    await asyncio.sleep(arguments.seconds)
    used_s = cpu_s(pids) - before_s
    assert await cluster.leader() in voters
    return used_s


def main():
    parser = argparse.ArgumentParser(prog=f"python -m {MODULE}", description=__doc__)
    parser.add_argument("--dead", type=int, default=30)
    parser.add_argument("--seconds", type=float, default=20)
    parser.add_argument("--release", choices=RUNNABLE, help="instead of this tree")
    parser.add_argument("--side", help=argparse.SUPPRESS)  # these two are set inside the namespaces
    parser.add_argument("--folder", type=Path, help=argparse.SUPPRESS)
    arguments, used_s = parser.parse_args(), []
    if arguments.side:
        print(asyncio.run(measure(arguments, arguments.folder)))
        return
    if arguments.release:
        released(RUNNABLE[arguments.release])  # builds it while the package index can be reached
    for side in ("detours", "no-detours"):
        with tempfile.TemporaryDirectory() as folder:
            inside = [*sys.argv[1:], f"--side={side}", f"--folder={folder}"]
            command = [*UNSHARE, sys.executable, "-m", MODULE, *inside]
            used_s.append(float(subprocess.check_output(command, env=import_path_environment())))
        print(f"--{side}: the voters used {used_s[-1]:.2f} s of CPU", flush=True)
    print(f"ratio: {used_s[0] / used_s[1]:.2f}")


if __name__ == "__main__":
    main()
