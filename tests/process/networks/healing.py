"""Lasting faults of the network that heal by themselves (G9), and operations during such a fault.

Calls enter at every member, and have a timeout of 2 s. Each scenario prints how long the healing
took, and fails only far beyond G9's bound, because the machine may be busy.
"""

import signal
from dataclasses import dataclass, field
from itertools import permutations

import parti
from parti_proto import admin_pb2
from parti_shard.keys import partition_of
from tests.process.history import Outcome
from tests.process.networks.clusters import START_S
from tests.process.networks.traffic import (
    LARGE_BYTES,
    both,
    calling,
    calling_at_length,
    dialling,
    say,
    steadily,
)
from tests.support.waiting import eventually

VERDICTS = {"drop": "drop", "reset": "reject with tcp reset", "icmp": "reject"}
ZONES = {"m1": "a", "m2": "b", "m3": "c", "m4": "b", "m5": "c"}  # the first host leads
TIMEOUT_S = 2
PATIENT_S = 30  # the timeout of calls that must not fail
SERVED_ROUNDS = 40  # in a row, after which a fault counts as healed
SLACK = 3


@dataclass
class Fault:
    """The rules of a fault in one cluster, and what must hold once it has healed."""

    matches: list[str]
    detours: dict[tuple[str, str], set[str]] = field(default_factory=dict)  # with the allowed ways
    bound_s: float = 6
    may_move: bool = True
    lost: str = ""  # the host that stays out of service
    padding: int = 0


def cut(cluster, these, those, **options):
    """Return the fault in which two groups of hosts cannot dial each other."""
    relays = set(cluster.hosts) - {*these, *those}
    pairs = [pair for a in these for b in those for pair in ((a, b), (b, a))]
    matches = dialling(cluster, these, those) + dialling(cluster, those, these)
    return Fault(matches, dict.fromkeys(pairs, relays), **options)


async def between_followers(cluster):
    first, second, *_ = await cluster.followers()
    return cut(cluster, [first], [second], may_move=False)


async def between_zones(cluster):
    others = sorted(set(ZONES.values()) - {ZONES[await cluster.leader()]})
    groups = ([host for host in ZONES if ZONES[host] == zone] for zone in others)
    return cut(cluster, *groups, may_move=False)


async def leader_reaches_one_voter(cluster):
    members, leader = await cluster.members(), await cluster.leader()
    reached = next(each.name for each in members if each.role == "voter" and not each.leader)
    return cut(cluster, [leader], sorted(set(cluster.hosts) - {leader, reached}))


async def undiallable(cluster):
    hidden = (await cluster.followers())[0]
    return Fault(dialling(cluster, cluster.hosts, [hidden]), lost=hidden)


async def wrong_mtu(cluster, host=""):
    """The network drops large packets from and to one host, and reports that to nobody."""
    host = host or cluster.hosts[-1]
    others = [each for each in cluster.hosts if each != host]
    matches = [f'{side} "{host}" meta length > 1300' for side in ("iifname", "oifname")]
    ways = {pair: {"small packets"} for each in others for pair in ((host, each), (each, host))}
    return Fault(matches, ways, bound_s=10, padding=LARGE_BYTES)


async def wrong_mtu_at_the_leader(cluster):
    return await wrong_mtu(cluster, await cluster.leader())


async def inject(network, clusters, make, verdict="drop"):
    """Begin a fault in every cluster, and return it by cluster."""
    faults = dict(zip(clusters, await both(clusters, make), strict=True))
    network.drop(*(match for each in faults.values() for match in each.matches), verdict=verdict)
    return faults


async def until_healed(cluster, what, hosts=(), bound_s=6, padding=0, served=SERVED_ROUNDS):
    """Call until many rounds in a row are served, and report when that began."""
    async with calling(cluster, hosts, timeout_s=TIMEOUT_S, padding=padding) as rounds:
        await eventually(lambda: len(rounds.served_in_a_row()) >= served, f"{what} heals", START_S)
    after_s, failed = rounds.healed_after_s(), dict(sorted(rounds.failures().items()))
    say(f"{cluster.name}: {what} healed after {after_s:.1f} s; failed calls by entry: {failed}")
    assert after_s <= SLACK * bound_s


async def epochs(cluster):
    table = await cluster.ask("ListPartitions", admin_pb2.ListPartitionsRequest())
    return [row.epoch for row in table.partitions]


async def heals(make, verdict, network, clusters):
    """All calls succeed again while the fault lasts, and the metrics name each detour."""
    before = dict(zip(clusters, await both(clusters, epochs), strict=True))
    faults = await inject(network, clusters, make, verdict)

    async def check(cluster):
        fault = faults[cluster]
        hosts = [host for host in cluster.hosts if host != fault.lost]
        await until_healed(cluster, make.__name__, hosts, fault.bound_s, fault.padding)
        detours = await cluster.detours()
        assert detours.keys() == fault.detours.keys(), detours
        assert all(via in fault.detours[pair] for pair, via in detours.items()), detours
        assert fault.may_move or await epochs(cluster) == before[cluster]
        assert not fault.lost or fault.lost not in await cluster.owners()

    await both(clusters, check)


async def returns(cluster):
    """No call or stream fails while the members return to the direct paths."""

    async def is_direct():
        return not await cluster.open_tunnels()

    await cluster.until_spread()
    async with calling(cluster, timeout_s=PATIENT_S) as rounds, calling_at_length(cluster) as long:
        await cluster.until_reported(set())
        await eventually(is_direct, "every tunnel has closed", START_S)
        await steadily(cluster, 5, timeout_s=PATIENT_S)
    assert not rounds.failures(), rounds.failures()
    longest_s = max(end_s - start_s for start_s, end_s, _ in rounds.done)
    say(f"{cluster.name}: {len(rounds.done)} rounds until all is direct, longest {longest_s:.2f} s")
    say(f"{cluster.name}: long calls that were served meanwhile: {dict(long)}")
    assert long.keys() == set(cluster.long_kinds)


async def detours_between_releases(network, clusters):
    """Only the first host reaches the others, so each link between those has to return later."""
    relay, *ends = network.hosts
    network.drop(*(match for each in clusters for match in dialling(each, ends, ends)))

    async def check(cluster):
        await cluster.until_served()
        assert await cluster.detours() == dict.fromkeys(permutations(ends, 2), relay)
        assert await cluster.open_tunnels()

    await both(clusters, check)


async def a_detour_is_taken_and_reported(network, clusters):
    """Calls cross a cut between followers, and the status and the metrics name the relay."""
    faults = await inject(network, clusters, between_followers)

    async def check(cluster):
        before, pairs = await epochs(cluster), faults[cluster].detours
        await cluster.until_served(padding=LARGE_BYTES)
        detours = await cluster.detours()
        assert {pair: {via} for pair, via in detours.items()} == pairs
        lines = [
            f"{a}: the link to {b} works only through {via}" for (a, b), via in detours.items()
        ]

        async def is_reported():
            said = await cluster.problems()
            return all(line in said for line in lines)

        await eventually(is_reported, f"the status says {lines}", START_S)
        assert await epochs(cluster) == before

    await both(clusters, check)


async def relay_killed(network, clusters):
    """Another relay takes over from one that is killed, also from one that was the leader."""
    faults = await inject(network, clusters, between_followers)

    async def check(cluster):
        pair, alive = next(iter(faults[cluster].detours)), list(cluster.hosts)
        await cluster.until_served()
        for leads in (False, True):  # the leader is the last choice
            relay = (await cluster.detours(pair))[pair]
            cluster.asked = next(host for host in alive if host not in (*pair, relay))
            assert (await cluster.leader() == relay) == leads
            await cluster.stop_sidecar(relay, signal.SIGKILL)
            others = [host for host in alive if host != relay]
            await until_healed(cluster, f"the kill of the relay (leader: {leads})", others)
            assert (await cluster.detours(pair))[pair] in others
            cluster.restart_sidecar(relay)
            await cluster.until_spread()
            await cluster.until_served()

    await both(clusters, check)


async def restart(cluster, host):
    """Restart a sidecar gracefully, and check that no call fails that enters elsewhere."""
    others = [each for each in cluster.hosts if each != host]
    cluster.asked, earlier = others[0], len(cluster.sent)
    async with calling(cluster, others, timeout_s=PATIENT_S) as rounds:
        await cluster.stop_sidecar(host)
        cluster.restart_sidecar(host)
        await cluster.until_spread()
        await cluster.until_served()
    failed = [each for each in cluster.sent[earlier:] if each.outcome is not Outcome.ACKNOWLEDGED]
    assert not rounds.failures(), (cluster.name, host, rounds.failures(), failed)


async def restarts(network, clusters):
    """During a cut, each member restarts in turn, be it an end or the relay. No call fails."""
    await inject(network, clusters, between_followers)

    async def check(cluster):
        await cluster.until_served()
        for host in cluster.hosts:
            await restart(cluster, host)
            say(f"{cluster.name}: after {host}, the detours are {await cluster.detours()}")

    await both(clusters, check)


async def only_relay_restarts(network, clusters):
    """A member that is cut off from the leader returns to its only relay after that one's restart.

    It has seen the relay's session end, and can learn of the next one only through that relay.
    """
    relays = {}

    async def all_but_one_voter(cluster):
        members = await cluster.members()
        far = next(each.name for each in members if each.role != "voter")
        relays[cluster] = next(m.name for m in members if m.role == "voter" and not m.leader)
        return cut(cluster, [far], sorted(set(cluster.hosts) - {far, relays[cluster]}))

    await inject(network, clusters, all_but_one_voter)

    async def check(cluster):
        cluster.asked = await cluster.leader()
        await until_healed(cluster, "the cut")
        await cluster.until_spread()
        await cluster.stop_sidecar(relays[cluster])
        cluster.restart_sidecar(relays[cluster])
        await until_healed(cluster, "the restart of the only relay")
        await cluster.until_spread()

    await both(clusters, check)


async def transfers(network, clusters):
    """A partition's memory and a snapshot cross a cut between the leader and a follower."""
    (cluster,) = clusters
    leader, (far, _) = await cluster.leader(), await cluster.followers()
    network.drop(*cut(cluster, [leader], [far]).matches)
    await cluster.until_served()
    partition = (await cluster.owners()).index(leader)
    key = next(
        f"k{n}" for n in range(200) if partition_of(b"k%d" % n, cluster.partitions) == partition
    )
    far_id = next(each.member_id for each in await cluster.members() if each.name == far)

    async def has_moved():
        return (await cluster.owners())[partition] == far

    async with parti.Client(f"unix:{cluster.socket(leader)}") as client:
        await client.send(key=key, payload=b"cached")
        await cluster.ask("Move", admin_pb2.MoveRequest(partition=partition, to_member=far_id))
        await eventually(has_moved, "the move", START_S)
        assert (await client.send(key=key, payload=b"")).payload == b"cached"
        await cluster.ask("Move", admin_pb2.MoveRequest(partition=partition))
        await cluster.stop_sidecar(far)
        for number in range(100):
            await client.kv.put(f"key-{number}", bytes([number]) * 30_000)
    cluster.restart_sidecar(far)
    await cluster.until_spread()
    await cluster.until_served()
    assert 'parti_rpc_requests_total{rpc="Peer.Snapshot"} 1' in await cluster.page(far, "/metrics")
    assert await cluster.leader() == leader
    assert (await cluster.detours()).keys() == set(permutations((leader, far)))
