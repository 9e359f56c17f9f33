"""Named items on three real members: `python -m tests.bench.items [--many 100000]`.

300 coroutines record heartbeats ("signs of life") while members drain, die and freeze, partitions
split, and items are removed and added again. A heartbeat is late if it follows one from its
coroutine's successor.
"""

import argparse
import asyncio
import json
import random
import statistics
import tempfile
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable
from pathlib import Path
from typing import Any

import parti
from parti_cli.dev.cluster import Part
from parti_proto import admin_pb2, app_pb2
from parti_shard.ids import MemberId, PartitionId
from parti_shard.placement.strategies import Problem, place
from parti_shard.state_machine.policy import Strategy
from tests.process.harness import Harness
from tests.process.insisting import PatientHarness, insist, shorten_cooldown
from tests.process.recorder import boottime_ns
from tests.support.waiting import eventually

MEMBERS = 3
PARTITIONS = 32
SPLIT_TO = 64
BEATING = 300
WAIT_S = 90.0
FREEZES = (Part.SIDECAR, Part.ALL)  # each may cause one late heartbeat


class ItemsHarness(PatientHarness):
    @property
    def worker_command(self) -> list[str]:
        return self.sdk.with_sdk("tests.bench.items_worker", str(self.notes))


class Trial:
    """The steps of the benchmark, observed through m1, which suffers no fault."""

    def __init__(self, harness: Harness, client: parti.Client) -> None:
        self.figures: dict[str, float] = {}
        self._harness = harness
        self._client = client
        self._partitions = PARTITIONS
        chance = random.Random(1)
        self._weights = {f"t{n}": _weight(chance) for n in range(BEATING)}
        self._data = dict.fromkeys(self._weights, 0)

    async def balance(self) -> None:
        await shorten_cooldown(self._harness, "m1")
        self.figures["heaviest member / mean, placed by count"] = await self._heaviest()
        specs = [parti.ItemSpec(name, weight, 0) for name, weight in self._weights.items()]
        await self._client.items("beating").add_many(specs)
        await self._settled()
        self.figures["heaviest member / mean, placed by weight"] = await self._heaviest()

    async def faults(self) -> None:
        harness = self._harness
        member_id = (await harness.members("m1"))["m2"].member_id
        await self._admin("SetIntent", member_id=member_id, intent=admin_pb2.INTENT_DRAIN)
        await self._emptied()
        await self._admin("SetIntent", member_id=member_id)
        await self._settled()
        await harness.kill("m3")
        await self._emptied()
        await asyncio.to_thread(harness.cluster.restart, "m3")
        await self._settled()
        for part in FREEZES:
            harness.pause("m2", part)
            await self._emptied()
            harness.resume("m2", part)
            await self._settled()

    async def split(self) -> None:
        async def done() -> bool:
            await self._churn()
            status = await self._harness.status("m1")
            return status.partitions == SPLIT_TO and not status.partitions_unsplit

        await self._admin("Split", partitions=SPLIT_TO)
        await _until(done)
        self._partitions = SPLIT_TO
        await self._settled()

    async def delays(self) -> None:
        asked = {}
        for number in range(100):
            name = f"one-{number}"
            asked[name] = boottime_ns()
            await self._client.items("idle").add(name)
        running = await self._wait_running("idle", dict.fromkeys(asked))
        delays_ms = [(running[name][1] - asked[name]) / 1e6 for name in asked]
        self.figures["ms from calling add until it runs, median"] = statistics.median(delays_ms)
        self.figures["ms from calling add until it runs, longest"] = max(delays_ms)
        await self._client.items("idle").remove_many(asked)

    async def many(self, count: int) -> None:
        idle, began_s = self._client.items("idle"), time.monotonic()
        await self._admin("DeclareItems", items=[{"set": "idle", "name": "declared"}])
        names = [f"tenant-{number}" for number in range(count)]
        assert await idle.add_many(names) == count
        self.figures[f"s to add {count}"] = time.monotonic() - began_s
        await self._wait_count(count + 1)
        self.figures["s until all of them run"] = time.monotonic() - began_s
        assert await self._harness.metric("m1", "parti_items") == BEATING + count + 1
        began_s = time.monotonic()
        await self._harness.kill("m3")
        await self._wait_count(count + 1)
        self.figures["s until all run again after a kill"] = time.monotonic() - began_s
        await self._wait_running("idle", dict.fromkeys([*names, "declared"]))

    async def _wait_count(self, count: int) -> None:
        """Wait until `count` items run. Only counts are polled: fetching names would dominate the
        load.
        """
        asks = [
            parti.Outgoing("idle", partition=partition, headers={"count": ""}, idempotent=True)
            for partition in range(self._partitions)
        ]

        async def enough_run() -> bool:
            replies = await self._client.send_many(asks)
            return sum(int(one.payload) for one in replies if isinstance(one, parti.Reply)) == count

        await _until(enough_run)

    async def _churn(self) -> None:
        """Remove some items and add them again."""
        names, beating = list(self._weights)[:30], self._client.items("beating")
        await beating.remove_many(names)
        for name in names:
            self._data[name] += 1
        await beating.add_many(parti.ItemSpec(n, self._weights[n], self._data[n]) for n in names)

    async def _emptied(self) -> None:
        async def others_own_all() -> bool:
            await self._churn()
            owners = {row.owner for row in await self._harness.table("m1")}
            return len(owners) < MEMBERS and all(owners)

        await _until(others_own_all)
        await self._wait_running("beating", self._data)

    async def _settled(self) -> None:
        async def balanced() -> bool:
            table = await self._harness.table("m1")
            at_rest = all(row.phase == app_pb2.PHASE_OWNED for row in table)
            return at_rest and await self._heaviest() < 1.08

        await _until(balanced)
        await self._wait_running("beating", self._data)

    async def _heaviest(self) -> float:
        table = await self._harness.table("m1")
        owners = (table[parti.partition_of(name, self._partitions)].owner for name in self._weights)
        return _heaviest(zip(owners, self._weights.values(), strict=True), MEMBERS)

    async def _wait_running(self, set_name: str, wanted: dict[str, Any]) -> dict[str, Any]:
        """Wait until exactly the wanted items run, with their data, each in its name's
        partition.
        """
        running: dict[str, Any] = {}
        asks = [
            parti.Outgoing(set_name, partition=partition, idempotent=True)
            for partition in range(self._partitions)
        ]

        async def all_run() -> bool:
            running.clear()
            for partition, reply in enumerate(await self._client.send_many(asks)):
                here = json.loads(reply.payload) if isinstance(reply, parti.Reply) else {}
                assert all(parti.partition_of(name, len(asks)) == partition for name in here)
                running.update(here)
            return {name: data for name, (data, _) in running.items()} == wanted

        await _until(all_run)
        return running

    async def _admin(self, method: str, **fields: Any) -> None:
        await insist(self._harness, "m1", method, **fields)


def _weight(chance: random.Random) -> int:
    """Draw a weight: most items are light, and a few weigh a hundred times as much."""
    return min(100, int(chance.paretovariate(0.8)))


def _heaviest(owned: Iterable[tuple[int, int]], members: int) -> float:
    carried = Counter[int]()
    for owner, weight in owned:
        carried[owner] += weight
    return max(carried.values()) * members / carried.total()


async def _until(condition: Callable[[], Awaitable[bool]]) -> None:
    await eventually(condition, condition.__name__, WAIT_S)


def judge(lines: Iterable[str]) -> dict[str, float]:
    """Count all heartbeats and the late ones, and find the longest gap."""
    signs = sorted((int(at), name, (int(e), int(b))) for at, name, e, b in map(str.split, lines))
    newest: dict[str, tuple[int, int]] = {}
    last_ns: dict[str, int] = {}
    late = silence_ns = 0
    for at_ns, name, coroutine in signs:
        newest[name] = max(coroutine, newest.get(name, coroutine))
        late += coroutine < newest[name]
        silence_ns = max(silence_ns, at_ns - last_ns.get(name, at_ns))
        last_ns[name] = at_ns
    return {
        "signs of life": len(signs),
        "late signs": late,
        "s of longest silence": silence_ns / 1e9,
    }


async def run(folder: Path, many: int) -> dict[str, float]:
    """Run all steps and return the figures; raises if a step fails."""
    harness = ItemsHarness(folder)
    try:
        await harness.open(MEMBERS, ["--level-after-ms", "0"], PARTITIONS)
        async with parti.Client(harness.cluster.addresses("m1").app) as client:
            trial = Trial(harness, client)
            await trial.balance()
            await trial.faults()
            await trial.split()
            await trial.delays()
            await trial.many(many)
    except BaseException as error:
        error.add_note(harness.logs())
        raise
    finally:
        await harness.close()
    return trial.figures | judge((harness.notes / "signs").read_text().split("\n")[:-1])


def balance_of_many_sets() -> dict[str, float]:
    """Measure only the placement's balance: 200 sets of 300 items, 64 partitions, five members."""
    chance = random.Random(1)
    partitions = list(map(PartitionId, range(64)))
    even = [MemberId(1 + partition % 5) for partition in partitions]
    ratios: dict[str, list[float]] = {"count": [], "weight": []}
    for _ in range(200):
        weights = [0] * len(partitions)
        for _ in range(BEATING):
            weights[chance.choice(partitions)] += _weight(chance)
        problem = Problem(partitions, even, even, dict.fromkeys(even, 1), weights=weights)
        for by, owners in (("count", even), ("weight", place(Strategy.BALANCED, problem))):
            ratios[by].append(_heaviest(zip(owners, weights, strict=True), 5))
    return {
        f"heaviest of 5 / mean by {by}, {of.__name__} of 200 sets": of(its)
        for by, its in ratios.items()
        for of in (statistics.median, max)
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--many", type=int, default=100_000)
    with tempfile.TemporaryDirectory() as folder:
        figures = asyncio.run(run(Path(folder), parser.parse_args().many))
    for what, figure in (figures | balance_of_many_sets()).items():
        print(f"{round(figure, 2):>9}  {what}")
    raise SystemExit(figures["late signs"] > len(FREEZES))


if __name__ == "__main__":
    main()
