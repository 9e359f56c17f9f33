"""Imperfect networks between real members. Each scenario asserts what callers may rely on.

    python -m tests.process.networks.scenarios NAME FOLDER IP NFT

It must run in network, mount and process namespaces of its own, which `test_networks.py` makes.
After every scenario, all calls succeed again, no member reports a problem, and the judge checks
the whole history.
"""

from __future__ import annotations

import asyncio
import os
import sys
from contextlib import AsyncExitStack
from itertools import permutations
from pathlib import Path

from tests.process.networks.clusters import GatewayCluster, SdkCluster
from tests.process.networks.namespaces import HOSTS, Network, ipv4, ipv6

PATIENT_LEASE_MS = 30_000  # where no lease is meant to end, also on a busy machine
SHORT_LEASE_MS = 3_000
ROUND_EVERY_S = 0.2
LARGE_BYTES = 4_000


async def steadily(cluster, rounds, hosts=HOSTS, **options):
    """Begin rounds of calls at a steady rate, however long they take; return their failures."""
    tasks = []
    for _ in range(rounds):
        tasks.append(asyncio.create_task(cluster.round(hosts, **options)))
        await asyncio.sleep(ROUND_EVERY_S)
    return await asyncio.gather(*tasks)


async def both(clusters, work):
    """Run `work` for each cluster at the same time, and return the results."""
    return await asyncio.gather(*map(work, clusters))


def dialling(cluster, sources, targets):
    """Return the matches for packets that some members send on their connections to others."""
    ports = ", ".join(map(str, cluster.member_ports))
    return [
        f"{family} saddr {of(source)} {family} daddr {of(target)} tcp dport {{ {ports} }}"
        for family, of in (("ip", ipv4), ("ip6", ipv6))
        for source in sources
        for target in targets
    ]


def say(text):
    sys.stdout.write(f"{text}\n")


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
    """Only the calls from one follower to the other fail, both say so, and no partition moves."""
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


async def one_way_cut(network, clusters):
    """A follower can dial the others, but cannot be dialled. Its partitions move to them."""
    hidden = {cluster: (await cluster.followers())[0] for cluster in clusters}
    network.drop(*(match for each in clusters for match in dialling(each, HOSTS, [hidden[each]])))
    loop = asyncio.get_running_loop()
    began_s = loop.time()

    async def check(cluster):
        others = [host for host in HOSTS if host != hidden[cluster]]
        load = asyncio.create_task(steadily(cluster, 100, timeout_s=3))
        await cluster.until_served(others, within_s=10 * SHORT_LEASE_MS / 1000)
        say(f"{cluster.name}: served again after {loop.time() - began_s:.1f} s")
        assert hidden[cluster] not in await cluster.owners()
        await load

    await both(clusters, check)


async def large_packets_dropped(network, clusters):
    """Large calls between hosts fail, and small ones succeed again once the large ones stop."""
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


# The fault that is there from the start, the lease, and what happens under load.
SCENARIOS = {
    "ipv6-only": ((), PATIENT_LEASE_MS, no_call_fails),
    "ipv6-dropped": (["meta nfproto ipv6"], PATIENT_LEASE_MS, no_call_fails),
    "forgotten-connections": ((), PATIENT_LEASE_MS, forgotten_connections),
    "cut-between-followers": ((), PATIENT_LEASE_MS, cut_between_followers),
    "stale-names": ((), PATIENT_LEASE_MS, stale_names),
    "one-way-cut": ((), SHORT_LEASE_MS, one_way_cut),
    "large-packets-dropped": ((), PATIENT_LEASE_MS, large_packets_dropped),
}


async def main(name, folder, ip, nft):
    assert os.getpid() == 1, "this changes its network, so it needs namespaces of its own"
    dropped, lease_ms, scenario = SCENARIOS[name]
    network = Network(ip, nft, has_ipv4=name != "ipv6-only")
    network.build(Path(folder))
    network.drop(*dropped)
    async with AsyncExitStack() as stack:
        clusters = [kind(network, Path(folder), stack) for kind in (SdkCluster, GatewayCluster)]
        await both(clusters, lambda cluster: cluster.start(lease_ms))
        await both(clusters, lambda cluster: cluster.until_served())
        await scenario(network, clusters)
        assert network.dropped() or name == "ipv6-only", "the rules have dropped no packet"
        network.drop()
        await both(clusters, lambda cluster: cluster.until_served(padding=LARGE_BYTES))
        await both(clusters, lambda cluster: cluster.until_reported(set()))
        for cluster in clusters:
            say(f"{cluster.name}: {cluster.judge()}")


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
