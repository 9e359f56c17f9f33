"""`parti entities convert` on a real cluster, while turns run and a member is killed."""

import asyncio
import contextlib
import json
import random
import re
import signal
import subprocess
import sys
from datetime import date

import asyncpg
import pytest

import parti
from parti.entities._model.wire import pack
from parti_cli.dev.cluster import DevCluster
from tests.bench.entities.cluster import PARTITIONS, WAIT_S
from tests.bench.entities.faults import Faults
from tests.parti.entities.database import fleet, fleet_worker
from tests.parti.entities.database.fleet import MILE
from tests.process.ports import claimed_base_port
from tests.released.programs import TODAY
from tests.support.clusters import wait_settled
from tests.support.postgres import running_postgres

pytestmark = [pytest.mark.process, pytest.mark.external]

CALLERS = 4
DUE = date(2030, 1, 31)
# The peak of `getrusage` would include the memory of the process that started the command.
MEASURED_CLI = """
import atexit, re, signal, sys
signal.signal(signal.SIGINT, signal.default_int_handler)  # a background job would ignore it
from parti_cli.main import main
peak = lambda: re.search(r"VmHWM:\\s*(\\d+)", open("/proc/self/status").read())[1]
atexit.register(lambda: print("peak", peak(), file=sys.stderr))
main()
"""


async def maintain(*arguments):
    command = [sys.executable, "-m", "parti.entities", *arguments]
    return await asyncio.to_thread(subprocess.check_output, command, text=True)


@contextlib.asynccontextmanager
async def converting(address, *more):
    command = ("-c", MEASURED_CLI, "entities", "convert", "Vehicle", "--addr", address, "-ojson")
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    process = await asyncio.create_subprocess_exec(sys.executable, *command, *more, **pipes)
    try:
        yield process
    finally:
        with contextlib.suppress(ProcessLookupError):
            process.kill()
        await process.wait()


async def finished(process, exit_code=0):
    """Return a command's output, its notes, and the peak of its memory in KiB."""
    printed, notes = (x.decode() for x in await process.communicate())
    assert process.returncode == exit_code, notes
    return printed, notes, int(re.search(r"peak (\d+)", notes)[1])


async def call_until(end, client, model, number):
    """Drive and scrap vehicles of this caller's own, and keep the model of the fleet.

    Two thirds of the vehicles get no call, so that only the command can convert them.
    """
    chance, keys, calls = random.Random(number), [*model][number :: 3 * CALLERS], 0
    while not end.is_set():
        key, scraps, calls = chance.choice(keys), chance.random() < 0.2, calls + 1
        vehicle = client.entity(fleet.Vehicle, key, timeout=WAIT_S)
        if scraps:
            await vehicle.scrap()
            model.pop(key, None)
        else:
            site, odometer, due = model.get(key, ("", 0, None))
            model[key] = (site, odometer + 7, due)
            assert await vehicle.drive(7) == odometer + 7
        await asyncio.sleep(0.05)
    return calls


@pytest.mark.parametrize(
    ("count", "rate"),
    [
        pytest.param(1_500, 300, marks=pytest.mark.timeout(300)),
        pytest.param(
            100_000, 2_000, marks=[pytest.mark.long, pytest.mark.alone, pytest.mark.timeout(1_800)]
        ),
    ],
)
async def test_the_table_equals_the_export_and_a_model(count, rate, tmp_path):
    model = {f"{n:06}": (f"depot {n % 7}", n * MILE, DUE) for n in range(count)}
    saved = [
        ("Vehicle", key, 1, pack({"depot": site, "odometer": int(key), "due": due}))
        for key, (site, _, due) in model.items()
    ]
    async with contextlib.AsyncExitStack() as stack:
        url = stack.enter_context(running_postgres()).url
        await maintain("table", url, "Vehicle", "v", "site:text", "odometer:number", "due:date")
        link = await asyncpg.connect(url)
        stack.push_async_callback(link.close)
        await link.copy_records_to_table("parti_entity", records=saved)

        base_port = stack.enter_context(claimed_base_port())
        cluster = stack.enter_context(DevCluster(tmp_path))
        worker = TODAY.with_sdk(fleet_worker.__name__, url)
        cluster.up(3, partitions=PARTITIONS, worker=worker, base_port=base_port, timeout_s=WAIT_S)
        wait_settled(cluster, timeout_s=WAIT_S)
        address = cluster.members()[0].addresses.app
        client = await stack.enter_async_context(parti.Client(address))

        async def until_converted(number):
            query = "SELECT version = 2 FROM v WHERE key >= $1 ORDER BY key LIMIT 5"
            while not all(x for (x,) in await link.fetch(query, f"{number:06}")):
                assert process.returncode is None, await process.stderr.read()
                await asyncio.sleep(0.05)

        end = asyncio.Event()
        load = asyncio.gather(*(call_until(end, client, model, n) for n in range(CALLERS)))
        try:
            async with converting(address, f"--rate={rate}") as process:
                await until_converted(count // 10)
                process.send_signal(signal.SIGINT)
                _, notes, small_kib = await finished(process, exit_code=130)
            option = re.search(r"--after=\d+", notes)[0]
            async with converting(address, f"--rate={rate}", option) as process:
                await until_converted(count // 4)
                await asyncio.to_thread(Faults(cluster, None, None).kill, "m2")
                printed, notes, large_kib = await finished(process)
        finally:
            end.set()
            calls = sum(await load)

        memory = f"{small_kib} KiB for a tenth, then {large_kib} KiB"
        print(f"{printed}{notes}{calls} turns; {memory}")  # noqa: T201 - figures, shown by -s
        assert json.loads(printed)["converted"] > count // 4
        assert large_kib < small_kib + 4_096
        assert calls > CALLERS
        rows = await link.fetch("SELECT key, version, site, odometer, due FROM v ORDER BY key")
        assert [*map(tuple, rows)] == [(key, 2, *model[key]) for key in sorted(model)]
        export = await maintain("export", url, "Vehicle", "--module", fleet.__name__)
        assert export == await maintain("export", url, "Vehicle")
        assert [*map(json.loads, export.splitlines())] == [
            {"key": key, "version": 2, "state": {"site": x, "odometer": y, "due": z and str(z)}}
            for key, _, x, y, z in rows
        ]
