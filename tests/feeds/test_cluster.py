"""Real sidecars, workers and brokers under faults; `python -m tests.bench.feeds` has full sizes."""

import asyncio
import contextlib
from collections.abc import Callable
from pathlib import Path

import pytest

from parti_cli.dev.cluster import Part
from tests.bench import feed_rate
from tests.feeds import large
from tests.feeds.ledger import Tally
from tests.feeds.run import Run, under_load
from tests.feeds.servers import KINDS, Broker
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.external, pytest.mark.timeout(400)]

Brokers = Callable[[str], Broker]
LONG_LEASE_MS = 30_000  # long enough not to expire on a busy machine


async def test_drains_moves_splits_and_updates_repeat_no_record(
    tmp_path: Path, brokers: Brokers
) -> None:
    every = [brokers(kind) for kind in KINDS]
    async with under_load(Run(tmp_path, 3, 6), every, rate=100, lease_ms=LONG_LEASE_MS) as run:
        await run.graceful_faults()
        await run.split(2)
        await run.moves(100)

        async def lag_is_exported() -> bool:
            with contextlib.suppress(AssertionError):
                return await run.metric("m3", "parti_feed_lag_records") >= 0
            return False

        await eventually(lag_is_exported, "the sidecar exports the lag")
        await run.rolling_update()


async def test_commits_stay_bounded_and_a_rolling_update_loses_no_record(
    tmp_path: Path, nats: Broker
) -> None:
    run = large.LargeRun(tmp_path, members=3, partitions=30)
    figures = await large.measure(run, nats, steady_s=1, lease_ms=LONG_LEASE_MS)
    assert figures["snapshots seen"]


async def test_kills_freezes_and_a_lost_quorum_lose_no_record(
    tmp_path: Path, brokers: Brokers
) -> None:
    run = Run(tmp_path, 3, 6)
    run.ledger.fault = "freeze"  # a busy machine may let a lease lapse before the first fault
    async with under_load(run, [brokers(kind) for kind in KINDS], rate=100):
        async with run.fault("freeze"):
            run.ledger.slow = dict.fromkeys(["nats-cluster", "nats-database"], 2.5)  # above a lease
        await run.crash()
        for part in (Part.ALL, Part.SIDECAR, Part.WORKER):
            await run.freeze(1, part)
            await run.freeze(3, part)
        await nothing_starts_without_a_quorum(run)
        for call in ("effect", "revoked", "assigned"):
            await run.crash_in(call)


async def nothing_starts_without_a_quorum(run: Run) -> None:
    async with run.fault("freeze"):
        for member in ("m2", "m3"):
            run.pause(member, Part.SIDECAR)
        await asyncio.sleep(3)  # a lease of 2 s is over on every clock
        first = run.published + run.keys
        await eventually(lambda: run.published > first + 3 * run.keys, "more is published")
        late = {run.record(number) for number in range(first, run.published)}
        assert not any(late & one.done for one in run.ledger.tallies.values())
        for member in ("m2", "m3"):
            run.resume(member, Part.SIDECAR)
        await run.spread()


def test_the_tally_notices_disorder_and_repetition() -> None:
    tally = Tally()
    for number in (0, 2, 1, 1):
        tally.count("a", number, "drain")
    assert (tally.out_of_order, tally.repeated) == (1, {"drain": 1})


async def test_the_rate_can_be_measured(tmp_path: Path, nats: Broker) -> None:
    assert min(await feed_rate.measure(tmp_path, nats, partitions=3, records=2_000)) > 0
