"""A rolling restart under load: no request may fail, and pauses are measured."""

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
    """Restart the members one at a time under load, and return the checked report."""
    async with chaos_cluster(folder, members, PARTITIONS) as harness:
        demand = Demand(per_s, PARTITIONS, timeouts_s=(TIMEOUT_S,))
        load = Load(demand, seed)
        for member in harness.cluster.running():
            # Like applications, retry messages that certainly did not run, within their timeout.
            await load.join(member, harness.cluster.addresses(member).app, retries=(True,))
        await load.visit_all(demand)
        load.start()
        begun_ns = boottime_ns()
        for member in harness.cluster.running():
            await asyncio.to_thread(harness.cluster.restart, member)
            await harness.wait_spread(members, PARTITIONS)
            await load.visit_all(demand)  # in a quick roll, the random load misses some epochs
        ended_ns = boottime_ns()
        await load.stop()
        report = _judged(harness, load, begun_ns, ended_ns)
        report.seeds, report.troubles["restart"] = [seed], members
        await load.close()
    return report


def _judged(harness: ChaosHarness, load: Load, begun_ns: int, ended_ns: int) -> Report:
    calls, judge = harness.reader.read(), Judge()
    judge.judge(Window(calls, load.take_sent(), boottime_ns()))
    report = Report(seconds=(ended_ns - begun_ns) / 1e9)
    report.add_tally(judge.tally)
    report.add_pauses(pauses_ms(calls, PARTITIONS, begun_ns, ended_ns))
    return report
