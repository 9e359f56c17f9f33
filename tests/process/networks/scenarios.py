"""Imperfect networks between real members. Each scenario asserts what callers may rely on.

    python -m tests.process.networks.scenarios NAME FOLDER IP NFT

It must run in network, mount and process namespaces of its own, which `test_networks.py` makes.
After every scenario, all calls succeed again, none fails until no member reports a problem, and the
judge checks the whole history. The scenarios in which a lasting fault heals are in `healing.py`.
"""

import asyncio
import os
import signal
import sys
import time
from collections.abc import Callable
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from functools import partial
from itertools import permutations
from pathlib import Path

from tests.process.history import Outcome
from tests.process.networks import healing
from tests.process.networks.clusters import CacheCluster, GatewayCluster, SdkCluster
from tests.process.networks.namespaces import HOSTS, Network, ipv4, ipv6
from tests.process.networks.traffic import LARGE_BYTES, both, dialling, say, steadily
from tests.released.programs import LAST_RELEASE, released

PATIENT_LEASE_MS = 30_000  # where no lease is meant to end, also on a busy machine
DEFAULT_LEASE_MS = 2_000
NO_DETOURS = ("--no-detours",)
FIRST_CALL_S = 2.0  # for so long a frozen member keeps a handshake waiting


async def no_call_fails(_network, clusters):
    failed = await both(clusters, lambda cluster: steadily(cluster, 5, timeout_s=30))
    assert not any(map(any, failed)), failed


async def forgotten_connections(network, clusters):
    """Packets of the open connections vanish, and new connections work."""
    listening = {port for cluster in clusters for port in cluster.member_ports}
    ports = ", ".join({str(own) for own, remote in network.connections() if remote in listening})
    network.drop(f"tcp sport {{ {ports} }}", f"tcp dport {{ {ports} }}")
    by_sdk, by_gateway = await both(clusters, lambda cluster: steadily(cluster, 40, timeout_s=8))
    sdk, gateway = (sum(map(len, failed)) for failed in (by_sdk, by_gateway))
    say(f"failed calls: {sdk} through the SDK, {gateway} through the gateway")
    assert 0 < gateway <= 2 * sdk, (sdk, gateway)
    assert not any(by_sdk[-5:] + by_gateway[-5:]), (by_sdk, by_gateway)
    assert "link loses its packets" in (clusters[1].folder / "m1.log").read_text()


async def cut_between_followers(network, clusters):
    """Without detours, only the calls across the cut fail. Both say so, and no partition moves."""
    pairs = {cluster: await cluster.followers() for cluster in clusters}
    network.drop(*(match for each, pair in pairs.items() for match in dialling(each, pair, pair)))

    async def check(cluster):
        owners = await cluster.owners()
        across = {
            (host, partition)
            for partition, owner in enumerate(owners)
            for host in HOSTS
            if {host, owner} == set(pairs[cluster])
        }
        failed = await steadily(cluster, 40, timeout_s=5)
        assert all(each == across for each in failed), (cluster.name, across, failed)
        assert await cluster.owners() == owners
        await cluster.until_reported(set(permutations(pairs[cluster])))

    await both(clusters, check)


async def large_packets_dropped(network, clusters):
    """Without detours, large calls between hosts fail, and small ones succeed once those stop."""
    network.drop("meta length > 1200")

    async def check(cluster):
        owners = await cluster.owners()
        failed = await steadily(cluster, 20, timeout_s=5, padding=LARGE_BYTES)
        remote = {(host, at) for at, owner in enumerate(owners) for host in HOSTS if host != owner}
        assert all(each == remote for each in failed), (cluster.name, remote, failed)
        await cluster.until_served()

    await both(clusters, check)


async def stale_names(network, clusters):
    """Each member in turn returns at a new address, and its name never follows. No call fails."""
    for moved, host in enumerate(HOSTS, 1):
        await asyncio.gather(*(cluster.stop_sidecar(host) for cluster in clusters))
        network.renumber(host)
        old = [(f"ip daddr {ipv4(each)}", f"ip6 daddr {ipv6(each)}") for each in HOSTS[:moved]]
        network.drop(*(match for pair in old for match in pair))
        for cluster in clusters:
            cluster.restart_sidecar(host)
        await both(clusters, lambda cluster: cluster.until_spread())
        await no_call_fails(network, clusters)


async def silent_third(network, clusters):
    """One member of six is cut off and one is frozen. The others' first calls wait for neither."""
    silent = {}
    for cluster in clusters:
        members = await cluster.members()
        cut, frozen = [each.name for each in members if each.role != "voter"][:2]
        silent[cluster] = cut, frozen, await cluster.owners()
        os.kill(cluster.pid(frozen), signal.SIGSTOP)
    network.drop(
        *(match for each in clusters for match in dialling(each, each.hosts, silent[each][:1]))
    )

    for cluster, (cut, frozen, owners) in silent.items():  # in turn, because they share the CPU
        calls = {True: [], False: []}  # by whether the owner is silent
        began_s = time.monotonic()
        for at in sorted(range(len(owners)), key=lambda at: owners[at] not in (cut, frozen)):
            for host in set(cluster.hosts) - {cut, frozen}:
                call = asyncio.create_task(cluster.call(host, at, 2 * FIRST_CALL_S, 0))
                calls[owners[at] in (cut, frozen)].append(call)
        answered = await asyncio.gather(*calls[False])
        took_s = time.monotonic() - began_s
        say(f"{cluster.name}: the first calls of live members took {took_s:.2f} s")
        cluster.sent += answered + await asyncio.gather(*calls[True])
        os.kill(cluster.pid(frozen), signal.SIGCONT)
        assert {each.outcome for each in answered} == {Outcome.ACKNOWLEDGED}, answered
        assert took_s < FIRST_CALL_S


@dataclass(frozen=True)
class Scenario:
    """What happens under load, and the clusters that it needs."""

    run: Callable
    dropped: tuple[str, ...] = ()  # the fault that is there from the start
    lease_ms: int = PATIENT_LEASE_MS
    flags: tuple[str, ...] = ()
    hosts: int = len(HOSTS)
    zones: dict[str, str] = field(default_factory=dict)
    tls: bool = False
    has_names: bool = True
    kinds: tuple[type, ...] = (SdkCluster, GatewayCluster)
    is_called_first: bool = True  # so that all links are open
    awaits_return: bool = True  # to the direct paths, which takes 35 s after a detour
    release: str = ""  # the commit whose sidecars start, instead of today's
    upgraded: tuple[str, ...] = ()  # the hosts that start today's sidecars nevertheless

    def flags_of(self, host):
        return [*self.flags, *([f"--zone={self.zones[host]}"] if self.zones else [])]


def healed(fault, verdict="drop", **options):
    """Return the scenario in which a fault of `healing` heals, with TLS and the default lease."""
    run = partial(healing.heals, fault, healing.VERDICTS[verdict])
    return Scenario(run, **{"lease_ms": DEFAULT_LEASE_MS, "tls": True} | options)


FAULTS = {
    "followers": partial(healed, healing.between_followers),
    "zones": partial(healed, healing.between_zones, hosts=5, zones=healing.ZONES),
    "leader": partial(healed, healing.leader_reaches_one_voter, hosts=4),
    "undiallable": partial(healed, healing.undiallable),
}
SCENARIOS = {
    "ipv6-only": Scenario(no_call_fails),
    "ipv6-dropped": Scenario(no_call_fails, ("meta nfproto ipv6",)),
    "forgotten-connections": Scenario(forgotten_connections),
    "silent-third": Scenario(silent_third, hosts=6, tls=True, is_called_first=False),
    "no-names": Scenario(no_call_fails, tls=True, has_names=False, awaits_return=False),
    "stale-names": Scenario(stale_names),
    "cut-without-detours": Scenario(cut_between_followers, flags=NO_DETOURS),
    "large-packets-without-detours": Scenario(large_packets_dropped, flags=NO_DETOURS),
    **{f"{name}-{how}": of(how) for name, of in FAULTS.items() for how in healing.VERDICTS},
    "mtu": healed(healing.wrong_mtu),
    "mtu-at-leader": healed(healing.wrong_mtu_at_the_leader),
    "detour": Scenario(healing.a_detour_is_taken_and_reported, tls=True, awaits_return=False),
    "relay-killed": Scenario(healing.relay_killed, lease_ms=DEFAULT_LEASE_MS, hosts=4, tls=True),
    "restarts": Scenario(healing.restarts, hosts=4, tls=True),
    "only-relay-restarts": Scenario(
        healing.only_relay_restarts, lease_ms=DEFAULT_LEASE_MS, hosts=4, tls=True
    ),
    "transfers": Scenario(
        healing.transfers, flags=("--snapshot-every-bytes=65536",), tls=True, kinds=(CacheCluster,)
    ),
    "return-beside-release": Scenario(
        healing.detours_between_releases,
        hosts=4,
        tls=True,
        release=LAST_RELEASE,
        upgraded=("m3", "m4"),
    ),
}


async def main(name, folder, ip, nft):
    assert os.getpid() == 1, "this changes its network, so it needs namespaces of its own"
    scenario = SCENARIOS[name]
    hosts = tuple(f"m{number + 1}" for number in range(scenario.hosts))
    network = Network(ip, nft, has_ipv4=name != "ipv6-only", hosts=hosts)
    network.build(Path(folder), has_names=scenario.has_names)
    network.drop(*scenario.dropped)
    async with AsyncExitStack() as stack:
        clusters = [kind(network, Path(folder), stack, tls=scenario.tls) for kind in scenario.kinds]
        for cluster in clusters if scenario.release else ():
            old = set(hosts) - set(scenario.upgraded)
            cluster.programs |= dict.fromkeys(old, released(scenario.release))
        await both(clusters, lambda cluster: cluster.start(scenario.lease_ms, scenario.flags_of))
        if scenario.is_called_first:
            await both(clusters, lambda cluster: cluster.until_served())
        await scenario.run(network, clusters)
        assert network.dropped() or name in ("ipv6-only", "no-names"), "no packet was dropped"
        network.drop()
        await both(clusters, lambda cluster: cluster.until_served(padding=LARGE_BYTES))
        if scenario.awaits_return:
            await both(clusters, healing.returns)
        for cluster in clusters:
            say(f"{cluster.name}: {cluster.judge()}")


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
