"""Real members, with HTTP workers and with gateways, while DNS is silent, slow or refusing.

    python -m tests.process.networks.dns_outage FAULT FOLDER IP NFT

It must run in network, mount and process namespaces of its own, which `test_lookups.py` makes.
"""

import asyncio
import os
import signal
import sys
from contextlib import AsyncExitStack
from pathlib import Path

from tests.process.networks.clusters import GatewayCluster, HttpWorkerCluster
from tests.process.networks.name_server import ANSWERS, NameServer
from tests.process.networks.namespaces import HOSTS, Network, ipv4
from tests.process.networks.traffic import both, steadily
from tests.support.waiting import eventually

LEASE_MS = 5_000  # which no living member loses, also on a busy machine
WITHIN_S = 60


async def a_death_harms_no_other_member(cluster, host):
    others = [each for each in HOSTS if each != host]
    owners = await cluster.owners()
    await cluster.stop_sidecar(host, signal.SIGKILL)

    async def has_moved():
        failed = await steadily(cluster, 5, others, timeout_s=5)
        harmed = {pair for each in failed for pair in each if owners[pair[1]] != host}
        assert not harmed, f"{cluster.name}: calls between healthy members failed: {harmed}"
        return not any(failed)

    await eventually(has_moved, f"{cluster.name}: the others serve all partitions", WITHIN_S)


async def serves(cluster):
    """Wait until each member owns its share, and can call all the others."""
    async with asyncio.timeout(WITHIN_S):
        await cluster.until_spread()
        await cluster.until_served()


async def main(fault, folder, ip, nft):
    assert os.getpid() == 1, "this changes its network, so it needs namespaces of its own"
    network, folder = Network(ip, nft), Path(folder)
    network.build(folder, has_names=False)
    hosts = {f"{host}.test": host for host in HOSTS}

    def ipv4_of(name):
        return ipv4(hosts[name], network.last[hosts[name]]) if name in hosts else ""

    dns = NameServer(folder, ipv4(HOSTS[0], 1), ipv4_of)
    async with AsyncExitStack() as stack:
        clusters = [kind(network, folder, stack) for kind in (HttpWorkerCluster, GatewayCluster)]
        await both(clusters, lambda cluster: cluster.start(LEASE_MS, lambda _host: ()))
        await both(clusters, serves)
        leaders = await both(clusters, lambda cluster: cluster.leader())
        dead = [host for host in HOSTS if host not in leaders][-1]
        for cluster in clusters:
            cluster.asked = await cluster.leader()

        dns.mode = fault
        await both(clusters, lambda cluster: a_death_harms_no_other_member(cluster, dead))
        assert dns.hindered, "no member has asked DNS"

        network.renumber(dead)  # only the member itself can tell the others its new address
        for cluster in clusters:
            cluster.restart_sidecar(dead)
        await both(clusters, serves)

        # After all addresses have changed at once, the members can find each other only by name.
        for host in HOSTS:
            await asyncio.gather(*(each.stop_sidecar(host, signal.SIGKILL) for each in clusters))
        before = dns.hindered
        for host in HOSTS:
            network.renumber(host)
        for host in HOSTS:
            for cluster in clusters:
                cluster.restart_sidecar(host)
        await eventually(lambda: dns.hindered > before + 20, "the members have asked DNS")
        dns.mode = ANSWERS
        await both(clusters, lambda cluster: cluster.until_served())


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
