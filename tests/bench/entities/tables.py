"""Query tables and exports: a fill under faults, a query, an export's memory, and a turn's cost."""

import asyncio
import contextlib
import json
import random
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from datetime import datetime, timedelta
from decimal import Decimal
from pathlib import Path
from typing import Final

import asyncpg
import msgspec

import parti
from parti.entities.stores._scan import open_scan
from tests.bench.entities.cluster import cluster_on
from tests.bench.entities.faults import Faults
from tests.bench.entities.workers import FIRST_DUE, Account, Counter
from tests.support.postgres import Postgres

COLUMNS: Final = ("owed:number", "due:time", "email:text")
CALLERS: Final = 8
CALL_PAUSE_S: Final = 0.1
FOUND_ROWS: Final = 1_000
# The peak of `getrusage` would include the memory of the process that started the command.
_MEASURED: Final = """
import atexit, re, sys
from parti.entities.__main__ import main
peak = lambda: re.search(r"VmHWM:\\s*(\\d+)", open("/proc/self/status").read())[1]
atexit.register(lambda: print(peak(), file=sys.stderr))
main()
"""


def table(url: str, *more: str) -> float:
    """Run the command that creates the table, and return its seconds."""
    began = time.monotonic()
    command = [sys.executable, "-m", "parti.entities", "table", url, "Account", "accounts"]
    subprocess.run([*command, *COLUMNS, *more], check=True, stdout=subprocess.DEVNULL)
    return time.monotonic() - began


def export(url: str, file: Path) -> str:
    """Export the accounts into a file, and return the time and the peak of memory."""
    began, command = time.monotonic(), [sys.executable, "-c", _MEASURED, "export", url, "Account"]
    with file.open("wb") as output:
        done = subprocess.run(command, check=True, stdout=output, stderr=subprocess.PIPE)
    return f"{int(done.stderr.split()[-1]) / 1024:.1f} MiB, {time.monotonic() - began:.1f} s"


async def insert(link: asyncpg.Connection, numbers: range, count: int) -> None:
    def row(number: int) -> tuple[object, ...]:
        due = FIRST_DUE + timedelta(minutes=number * 7_919 % count)  # scatters a query's rows
        state = {"owed": Decimal(number) / 100, "due": due, "email": f"{number}@example.com"}
        return "Account", f"{number:08}", 1, msgspec.msgpack.encode(state | {"note": Account.note})

    await link.copy_records_to_table("parti_entity", records=map(row, numbers))


async def fill_under_faults(postgres: Postgres, url: str, count: int) -> str:
    """Create the table while callers change, create and delete accounts, and members are killed."""
    chance, filled, answered = random.Random(1), threading.Event(), []

    async def call() -> None:
        while not filled.is_set():
            key = f"{chance.randrange(count * 11 // 10):08}"
            account = chance.choice(clients).entity(Account, key, timeout=2)
            with contextlib.suppress(parti.NotExecuted, parti.UnknownOutcome):
                answered.append(await chance.choice([account.add, account.add, account.close])())
            await asyncio.sleep(CALL_PAUSE_S)

    def kill() -> int:
        kills = 0
        while not filled.wait(20 if kills else 1):
            Faults(cluster, postgres, chance).kill(f"m{kills % 3 + 1}")
            kills += 1
        return kills

    async with contextlib.AsyncExitStack() as stack:
        cluster = stack.enter_context(cluster_on(url))
        clients = [
            await stack.enter_async_context(parti.Client(member.addresses.app))
            for member in cluster.members()
        ]
        load = asyncio.gather(asyncio.to_thread(kill), *(call() for _ in range(CALLERS)))
        try:
            fill_s = await asyncio.to_thread(table, url)
        finally:
            filled.set()
            kills, *_ = await load
    assert answered, "no turn was answered during the fill"
    return f"filled in {fill_s:.0f} s, with {len(answered):,} turns and {kills} members killed"


async def compare(link: asyncpg.Connection, file: Path) -> str:
    """Assert that the table equals the export."""
    count = 0
    with file.open("rb") as lines:
        async with link.transaction():
            async for row in link.cursor("SELECT * FROM accounts ORDER BY key", prefetch=5_000):
                key, version, state = json.loads(next(lines)).values()
                owed, due = Decimal(state["owed"]), datetime.fromisoformat(state["due"])
                assert tuple(row) == (key, version, owed, due, state["email"]), (row, state)
                count += 1
        assert not lines.read(1), "the table lacks entities"
    return f"its {count:,} rows equal the export"


async def query_and_scan(link: asyncpg.Connection, url: str) -> str:
    await link.execute("CREATE INDEX ON accounts (due); ANALYZE accounts")
    last = await link.fetchval("SELECT due FROM accounts ORDER BY due DESC OFFSET $1", FOUND_ROWS)
    times = []
    for _ in range(5):
        began = time.monotonic()
        rows = await link.fetch("SELECT * FROM accounts WHERE due > $1", last)
        times.append(time.monotonic() - began)
    began, decode = time.monotonic(), msgspec.msgpack.decode
    async with contextlib.aclosing(await open_scan(url, snapshot=True)) as scan:
        keys = [key async for key, x in scan.states("Account") if decode(x.data)["due"] > last]
    scan_s, query_s = time.monotonic() - began, statistics.median(times)
    assert keys == sorted(row["key"] for row in rows)
    return (
        f"{len(rows):,} rows: query {query_s * 1000:.1f} ms, scan of the states {scan_s:.1f} s, "
        f"{scan_s / query_s:,.0f} times as long"
    )


async def fill_and_export(postgres: Postgres, count: int) -> str:
    url = postgres.fresh_url()
    table(url, "--drop")  # creates parti's own tables
    link = await asyncpg.connect(url)
    with tempfile.TemporaryDirectory(prefix="parti-bench-") as folder:
        file = Path(folder) / "accounts.jsonl"
        await insert(link, range(count // 10), count)
        print(f"export of {count // 10:,} entities: {export(url, file)}", flush=True)
        await insert(link, range(count // 10, count), count)
        print(await fill_under_faults(postgres, url, count), flush=True)
        print(f"export of {count:,} entities: {export(url, file)}", flush=True)
        print(await compare(link, file), flush=True)
    result = await query_and_scan(link, url)
    await link.close()
    return result


async def cost(postgres: Postgres, seconds: float) -> str:
    """Time lone turns of a kind with a table and of another kind, in alternating rounds."""
    url = postgres.fresh_url()
    times = {(kind, exists): [] for kind in (Account, Counter) for exists in (False, True)}
    with cluster_on(url, members=1) as cluster:
        async with parti.Client(cluster.members()[0].addresses.app) as client:
            for exists in (False, True) * 3:
                await asyncio.to_thread(table, url, "--replace" if exists else "--drop")
                for kind in (Account, Counter):
                    entity, end = client.entity(kind, "a"), time.monotonic() + seconds
                    while (began := time.monotonic()) < end:
                        await entity.add()
                        times[kind, exists].append(time.monotonic() - began)
    lines = []
    for kind, title in ((Account, "the table's kind"), (Counter, "another kind")):
        before, after = (statistics.median(times[kind, x]) * 1000 for x in (False, True))
        figures = f"{before:.2f} ms without the table, {after:.2f} ms with it"
        lines.append(f"lone turn of {title}: {figures}, {after / before:.2f} times as long")
    return "\n".join(lines)
