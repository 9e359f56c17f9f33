"""A drain and a rolling restart under long calls: `python -m tests.bench.long_calls [VERSION]`.

Four members serve 200 concurrent calls of 0.5 to 4 s, and short calls to other keys. One member is
drained, and then three are restarted one after another; all calls enter through the fourth. Calls
are idempotent, so one that is cut off runs again, which the workers' log shows.
"""

import argparse
import asyncio
import itertools
import sys
import tempfile
import time
from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path
from random import Random

import parti
from parti_cli.dev.cluster import DevCluster
from parti_cli.dev.settings import sidecar_flags
from parti_proto import admin_pb2
from tests.process.ports import claimed_base_port
from tests.released.programs import RUNNABLE, TODAY, Programs, released
from tests.support.clusters import wait_settled
from tests.support.waiting import eventually

LONG_CALLS, PARTITIONS = 200, 2_048
CALL_S = (0.5, 4.0)
HANDOVER_MS, PATIENCE_MS = 5_000, 12_000
SHORT_EVERY_S = 0.01
WAIT_S = 120.0


@dataclass
class Step:
    """The calls that began during one step."""

    name: str
    seconds: float = 0.0
    long_calls: int = 0
    failed: int = 0
    ran_twice: int = 0
    waits_ms: list[float] = field(default_factory=list)  # of the short calls

    def __str__(self) -> str:
        waits = sorted(self.waits_ms)
        p50, p99, most = (waits[int(share * (len(waits) - 1))] for share in (0.5, 0.99, 1))
        return (
            f"{self.name}: {self.seconds:.1f} s, {self.long_calls} long calls, {self.ran_twice} "
            f"ran twice, {self.failed} failed; {len(waits)} calls to other keys waited "
            f"p50 {p50:.0f}, p99 {p99:.0f}, at most {most:.0f} ms"
        )


class Callers:
    """Keeps the long and the short calls going, and counts them for the current step."""

    def __init__(self, client: parti.Client) -> None:
        self.steps = [Step("before")]
        self.stopping = False
        self._client = client
        self._rng = Random(1)
        self._numbers = itertools.count()

    async def call_long(self) -> None:
        while not self.stopping:
            step, call = self.steps[-1], f"{len(self.steps) - 1}.{next(self._numbers)}"
            step.long_calls += 1
            await self._send(step, call, f"{call} {self._rng.uniform(*CALL_S)}")

    async def call_short(self, tasks: asyncio.TaskGroup) -> None:
        while not self.stopping:
            tasks.create_task(self._time_one(self.steps[-1]))
            await asyncio.sleep(SHORT_EVERY_S)

    async def _time_one(self, step: Step) -> None:
        begun_s = time.perf_counter()
        await self._send(step, f"short {next(self._numbers)}", "")
        step.waits_ms.append(1000 * (time.perf_counter() - begun_s))

    async def _send(self, step: Step, key: str, payload: str) -> None:
        try:
            await self._client.send(key=key, payload=payload, timeout=WAIT_S, idempotent=True)
        except parti.PartiError:
            step.failed += 1


async def drain(cluster: DevCluster) -> None:
    await set_intent(cluster, admin_pb2.INTENT_DRAIN)
    await eventually(lambda: asyncio.to_thread(owns_nothing, cluster), "the drain", WAIT_S)


def owns_nothing(cluster: DevCluster) -> bool:
    time.sleep(0.2)  # frequent status calls would disturb the measurement
    return not cluster.status("m4").partitions_owned


async def set_intent(cluster: DevCluster, intent: admin_pb2.Intent) -> None:
    request = admin_pb2.SetIntentRequest(member_id=cluster.status("m4").member_id, intent=intent)
    with cluster.admin("m1") as admin:
        await asyncio.to_thread(admin.call, admin.stub.SetIntent, request)


async def roll(cluster: DevCluster) -> None:
    await set_intent(cluster, admin_pb2.INTENT_NONE)
    for name in ("m4", "m3", "m2"):
        await asyncio.to_thread(cluster.restart, name, timeout_s=WAIT_S)


async def disturb(cluster: DevCluster) -> list[Step]:
    """Drain and restart members under load, and return the figures of each step."""
    async with parti.Client(cluster.addresses("m1").app) as client, asyncio.TaskGroup() as tasks:
        callers = Callers(client)
        for _ in range(LONG_CALLS):
            tasks.create_task(callers.call_long())
        tasks.create_task(callers.call_short(tasks))
        await asyncio.sleep(CALL_S[1])
        for name, action in (("drain", drain), ("rolling restart", roll)):
            step, begun_s = Step(name), time.perf_counter()
            callers.steps.append(step)
            await action(cluster)
            step.seconds = time.perf_counter() - begun_s
        callers.stopping = True
    return callers.steps


def measure(programs: Programs, folder: Path, handover_ms: int = HANDOVER_MS) -> list[Step]:
    """Run the scenario with this version's sidecars and workers."""
    log = folder / "begun"
    settings = [f"handover_ms={handover_ms}", "lease_ttl_ms=5000", "election_ms=1500"]
    settings.append(f"move_patience_ms={PATIENCE_MS}")
    with (
        claimed_base_port() as port,
        DevCluster(folder / "cluster", sidecar_command=programs.sidecar) as cluster,
    ):
        cluster.up(
            4,
            partitions=PARTITIONS,
            worker=programs.with_sdk("tests.bench.long_calls_worker", str(log)),
            base_port=port,
            sidecar_arguments=sidecar_flags(settings),
            timeout_s=WAIT_S,
        )
        wait_settled(cluster, timeout_s=WAIT_S)
        steps = asyncio.run(disturb(cluster))
    for call, runs in Counter(log.read_text().split()).items():
        steps[int(call.partition(".")[0])].ran_twice += runs > 1
    return steps


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("version", nargs="?", choices=RUNNABLE, help="default: today's code")
    parser.add_argument("--handover-ms", type=int, default=HANDOVER_MS)
    given = parser.parse_args()
    programs = released(RUNNABLE[given.version]) if given.version else TODAY
    with tempfile.TemporaryDirectory() as folder:
        steps = measure(programs, Path(folder), given.handover_ms)
    sys.stdout.writelines(f"{step}\n" for step in steps)


if __name__ == "__main__":
    main()
