"""Calls that enter at every member, and the rules that hinder them."""

import asyncio
import sys
from collections import Counter
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from itertools import permutations

from tests.process.networks.namespaces import ipv4, ipv6
from tests.process.networks.server import LONG_ANSWER, LONG_S

ROUND_EVERY_S = 0.2
LARGE_BYTES = 4_000


async def steadily(cluster, rounds, hosts=(), **options):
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


@dataclass
class Rounds:
    """The rounds of calls since `began_s`, each with its start, its end and its failed calls."""

    began_s: float
    done: list[tuple[float, float, set]] = field(default_factory=list)

    def failures(self):
        """Return the number of failed calls by the host at which they entered."""
        return Counter(host for *_, failed in self.done for host, _ in failed)

    def served_in_a_row(self):
        """Return the rounds that began after the last one with a failed call."""
        last_s = max((start_s for start_s, _, failed in self.done if failed), default=-1)
        return [each for each in self.done if each[0] > last_s]

    def healed_after_s(self):
        """Return when the first round had ended after which no call failed."""
        return min(end_s for _, end_s, _ in self.served_in_a_row())


@asynccontextmanager
async def calling(cluster, hosts=(), **options):
    """Begin rounds of calls at a steady rate until the block ends, and yield their record."""
    now_s = asyncio.get_running_loop().time
    rounds = Rounds(now_s())

    async def one():
        start_s = now_s() - rounds.began_s
        failed = await cluster.round(hosts, **options)
        rounds.done.append((start_s, now_s() - rounds.began_s, failed))

    async def pace():
        while True:
            group.create_task(one())
            await asyncio.sleep(ROUND_EVERY_S)

    async with asyncio.TaskGroup() as group:
        pacing = group.create_task(pace())
        yield rounds
        pacing.cancel()


@asynccontextmanager
async def calling_at_length(cluster):
    """Keep slow calls and streams running on every link, and yield how many were served."""
    owners, served = await cluster.owners(), Counter()

    async def one(host, owner, kind):
        answer = await cluster.long_call(host, owners.index(owner), kind)
        assert answer == LONG_ANSWER, (cluster.name, host, owner, kind, answer)
        served[kind] += 1

    async def pace():
        while True:
            for ends in permutations(cluster.hosts, 2):
                for kind in cluster.long_kinds:
                    group.create_task(one(*ends, kind))
            await asyncio.sleep(LONG_S / 2)

    async with asyncio.TaskGroup() as group:
        pacing = group.create_task(pace())
        yield served
        pacing.cancel()
