"""Starts the soak's database and clusters, runs all steps, and reads the accounts at the end."""

import asyncio
import os
import signal
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Final

import aiohttp
import asyncpg

import parti
from tests.bench.soak import cgroups
from tests.bench.soak.callers import Caller, GatewayCaller, RouteCaller, SdkCaller
from tests.bench.soak.clusters import GATEWAY, HOSTED, LASTING, PYTHON, Cluster, Settings
from tests.bench.soak.events import Events
from tests.bench.soak.records import End, Recorder, Run
from tests.bench.soak.sampling import SAMPLES_PER_MINUTE, Sampler
from tests.bench.soak.schedule import Schedule, rounds_per_hour
from tests.bench.soak.traffic import Traffic
from tests.bench.soak.verdict import TREND_S_MIN, is_exact
from tests.released.programs import Programs
from tests.support.postgres import Postgres, running_postgres

DUMPS_PER_HOUR: Final = 7
LAST_TELLS_S: Final = 90  # a tell whose worker was killed waits for up to 30 s


async def soak(folder: Path, programs: Programs, seconds: float) -> None:
    """Run the soak, and write its records into the folder."""
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, asyncio.current_task().cancel)
    recorder, began = Recorder(folder), os.times()
    recorder.add(Run(programs.version, seconds, has_cgroups=cgroups.own_group() is not None))
    # An hour has the default of 300 s. A shorter run must also reach its level in the first third.
    keep_s = min(300, max(60, round(seconds / 12)))
    async with AsyncExitStack() as stack:
        postgres = stack.enter_context(running_postgres())
        stores = {PYTHON: postgres.fresh_url(), HOSTED: postgres.fresh_url(), GATEWAY: ""}
        loads = {}
        for name, store in stores.items():
            cluster = Cluster(name, folder, Settings(programs, store, keep_s), stack)
            await cluster.start()
            loads[cluster] = Traffic(name, [await _caller(cluster, x, stack) for x in LASTING])
            await loads[cluster].write_documents()
            print(f"the cluster {name} serves", flush=True)
        await _run_steps(Schedule(recorder, seconds), loads, postgres)
        await asyncio.gather(*(_record_balances(traffic, recorder) for traffic in loads.values()))
    ended = os.times()
    recorder.add(End((sum(ended[:4]) - sum(began[:4])) / (ended.elapsed - began.elapsed)))


async def _caller(cluster: Cluster, pod: str, stack: AsyncExitStack) -> Caller:
    if cluster.name == PYTHON:
        return SdkCaller(await stack.enter_async_context(parti.Client(cluster.pods[pod].app)))
    session = await stack.enter_async_context(aiohttp.ClientSession())
    return (RouteCaller if cluster.name == HOSTED else GatewayCaller)(session, cluster.entries[pod])


async def _run_steps(schedule: Schedule, loads: dict[Cluster, Traffic], postgres: Postgres) -> None:
    async def dump(_: int) -> None:
        await asyncio.to_thread(postgres.run, "pg_dump", "--file=dump.sql", postgres.url)

    events = {x.name: Events(x, traffic, schedule.recorder) for x, traffic in loads.items()}
    if schedule.seconds >= TREND_S_MIN:
        await events[PYTHON].fill_store()
    schedule.recorder.reset_clock()
    async with asyncpg.create_pool(postgres.url, min_size=1, max_size=1) as pool:
        sampler = Sampler(list(loads), pool, schedule.recorder)
        async with asyncio.TaskGroup() as group:
            group.create_task(schedule.repeat("all", sampler.sample, 60 * SAMPLES_PER_MINUTE))
            group.create_task(schedule.repeat("all", dump, DUMPS_PER_HOUR))
            for cluster, traffic in loads.items():
                steps = rounds_per_hour(cluster.name, traffic, events[cluster.name])
                for step, count in steps.items():
                    group.create_task(schedule.repeat(cluster.name, step, count))
        await sampler.sample(0)  # for the peaks and exits of the last rounds


async def _record_balances(traffic: Traffic, recorder: Recorder) -> None:
    """Record the accounts once the last tells and reminders have run, or their time is up."""
    deadline_s = recorder.now_s() + LAST_TELLS_S
    while True:
        balances = await traffic.balances()
        if all(map(is_exact, balances)) or recorder.now_s() > deadline_s:
            break
        await asyncio.sleep(3)
    for balance in balances:
        recorder.add(balance)
