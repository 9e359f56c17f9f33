"""A rolling restart under load: no request may fail, and pauses are measured."""

from __future__ import annotations

import asyncio
from pathlib import Path

from tests.process.chaos.harness import ChaosHarness, chaos_cluster
from tests.process.chaos.judge import Judge, Window
from tests.process.chaos.load import Demand, Load
from tests.process.chaos.pauses import pauses_ms
from tests.process.chaos.report import Report
from tests.process.recorder import boottime_ns

PARTITIONS = 64
TIMEOUT_S = 30.0


async def rolling_restart(folder: Path, members: int, *, per_s: float, seed: int) -> Report:
    """Restart one member after the other, each as soon as the last one serves again."""
    async with chaos_cluster(folder, members, PARTITIONS) as harness:
        load = Load(Demand(per_s, PARTITIONS, timeouts_s=(TIMEOUT_S,)), seed)
        for member in harness.cluster.running():
            # As applications do: what certainly did not run is sent again within its timeout.
            await load.join(member, harness.cluster.addresses(member).app, retries=(True,))
        load.start()
        begun_ns = boottime_ns()
        for member in harness.cluster.running():
            await asyncio.to_thread(harness.cluster.restart, member)
            await harness.wait_spread(members, PARTITIONS)
        ended_ns = boottime_ns()
        await load.stop()
        report = _judged(harness, load, begun_ns, ended_ns)
        report.seeds, report.troubles["restart"] = [seed], members
        await load.close()
    return report


def _judged(harness: ChaosHarness, load: Load, begun_ns: int, ended_ns: int) -> Report:
    stays, judge = harness.reader.read(), Judge()
    judge.judge(Window(stays, load.take_sent(), boottime_ns()))
    report = Report(seconds=(ended_ns - begun_ns) / 1e9)
    report.add_tally(judge.tally)
    report.add_pauses(pauses_ms(stays, PARTITIONS, begun_ns, ended_ns))
    return report
