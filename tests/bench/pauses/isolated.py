"""One job, as the first process of its own namespaces. It prints a JSON line for each result."""

import asyncio
import itertools
import json
import logging
import sys
from collections import Counter
from contextlib import ExitStack
from pathlib import Path

import msgspec

from tests.bench.pauses.cluster import Cluster, Pod
from tests.bench.pauses.plan import ENTITY_WAYS, LEADER, Failure
from tests.bench.pauses.trials import measure_fault, measure_load
from tests.process.networks.namespaces import require_only_loopback, run
from tests.programs import program
from tests.support.postgres import running_postgres

START_S = 120
RESETTLE_S = 18  # a member that has lost two leases waits 10 s for partitions


class Job(msgspec.Struct, frozen=True):
    """The trials of one failure with one recipe. Without a failure, it is a period of load."""

    recipe: str
    variables: dict[str, str]
    tls: bool
    failure: Failure | None = None
    runs: int = 1
    load_s: float = 0


async def _measure(job: Job, folder: Path, fresh_store) -> None:
    way, numbers, cluster = job.failure.way if job.failure else "sdk", itertools.count(), None

    async def new_cluster() -> tuple[Cluster, Pod]:
        (own := folder / str(next(numbers))).mkdir()
        made = Cluster(own, way, job.variables, fresh_store(), tls=job.tls)
        leader = await made.settle(START_S)
        assert leader, f"the cluster in {own} has not formed"
        await made.remove_cooldown(leader)
        return made, leader

    cluster, leader = await new_cluster()
    if job.failure is None:
        print(json.dumps(await measure_load(cluster, job.load_s)), flush=True)
    struck: Counter[Pod] = Counter()
    for _, role in itertools.product(range(job.runs), job.failure.roles if job.failure else ()):
        leader = await cluster.settle(RESETTLE_S) if struck else leader
        if leader is None:  # further losses make a member wait longer
            await cluster.close()
            (cluster, leader), struck = await new_cluster(), Counter()
        followers = [pod for pod in cluster.pods if pod is not leader]
        victim = leader if role == LEADER else min(followers, key=struck.__getitem__)
        struck[victim] += 1
        trial = await measure_fault(cluster, job.failure.fault, victim)
        print(json.dumps([role, trial]), flush=True)
    await cluster.close()


def measure(job: Job, folder: Path) -> None:
    require_only_loopback("A benchmark that changes the firewall")
    run(program("ip"), "link", "set", "lo", "up")
    logging.disable()  # the clients would report each lost connection
    with ExitStack() as stack:
        fresh_store = str
        if job.failure and job.failure.way in ENTITY_WAYS:
            fresh_store = stack.enter_context(running_postgres()).fresh_url
        asyncio.run(_measure(job, folder, fresh_store))


if __name__ == "__main__":
    measure(msgspec.json.decode(sys.argv[1], type=Job), Path(sys.argv[2]))
