"""Overload with work that takes CPU: `python -m tests.bench.overload.computing [KIND ...]`.

Each kind of worker runs alone on one member, with the cure that docs/run/overload.md names for it.
Its capacity is measured first, with a few calls at a time. A kind takes about 45 s.
"""

import asyncio
import itertools
import tempfile
import time
from contextlib import asynccontextmanager, closing
from functools import partial
from pathlib import Path
from typing import Final

import click
import uvloop

import parti
from tests.bench.overload.computing_worker import BusyError, Model
from tests.bench.overload.kinds.python import as_message, called_from_python
from tests.bench.overload.service import PARTITIONS, WAIT_S, Service, cluster_of
from tests.feeds.servers import running
from tests.feeds.sources import source_of
from tests.overload.computing import KEYS, LOADS, SHARE_MIN, WORK_MS, answered_share, offered
from tests.overload.judge import ANSWERED, REFUSED, Call, summary
from tests.released.programs import RUNNABLE, TODAY, released
from tests.support.postgres import running_postgres
from tests.support.sdks import go_worker_app, typescript_app

FOLDER: Final = Path(__file__).parent
WORKER: Final = "tests.bench.overload.computing_worker"
FEED_WORK_S: Final = 3  # of all records in one case


def python(handler, cure, programs):
    command = programs.with_sdk(WORKER, handler, cure)
    return called_from_python(as_message, 1, programs, worker=command)


def go(cure, programs):
    command = [*go_worker_app(FOLDER / "computing_go"), cure]
    return called_from_python(as_message, 1, programs, worker=command)


def http(cure, programs):
    flags = ["--worker-order=key", *(["--worker-concurrency=1"] if cure == "cured" else [])]
    options = {"worker": TODAY.with_sdk(WORKER, "http", cure), "http_path": "/messages"}
    return called_from_python(as_message, 1, programs, sidecar_arguments=flags, **options)


@asynccontextmanager
async def _entities(method, programs, options_for):
    async def make(client, call):
        model = client.entity(Model, call.key, timeout=call.timeout_s)
        try:
            await getattr(model, method)(float(call.work_s))
        except parti.HandlerFailed as error:
            if "Busy" in error.message:
                raise BusyError from None
            raise

    async def send(call):
        try:
            return await service.send(call)
        except BusyError:
            return REFUSED, "Busy"

    with running_postgres() as postgres:
        async with called_from_python(make, 1, programs, **options_for(postgres.url)) as service:
            refusing = Service(service.cluster, send)
            await refusing.play([Call(key, 0, WAIT_S) for key in KEYS])  # loads the entities
            yield refusing


def entities(uncured, cured, cure, programs):
    method = cured if cure == "cured" else uncured
    command = partial(programs.with_sdk, WORKER, "entities", cure)
    return _entities(method, programs, lambda url: {"worker": command(url)})


def typescript(cure, programs):
    command = [*typescript_app(FOLDER / "computing_ts"), cure]
    return _entities("on_loop", programs, lambda url: {"worker": command, "entity_store": url})


@asynccontextmanager
async def feed(cure, programs):
    """A call publishes a record, and counts as answered when the worker has handled that."""
    handled = []

    async def read(reader, writer):
        with closing(writer):
            async for line in reader:
                handled[int(line)].set()

    async def send(call):
        handled.append(done := asyncio.Event())
        await source.publish(call.key, f"{len(handled) - 1} {call.work_s}")
        await done.wait()
        return ANSWERED, ""

    with (
        tempfile.TemporaryDirectory(prefix="parti-bench-") as folder,
        running("redis", Path(folder)) as broker,
    ):
        stream = broker.address, await broker.stream(PARTITIONS)
        with closing(await asyncio.start_server(read, "127.0.0.1", 0)) as server:
            port = str(server.sockets[0].getsockname()[1])
            command = programs.with_sdk(WORKER, "feed", cure, *stream, str(PARTITIONS), port)
            async with (
                source_of("redis", *stream, PARTITIONS) as source,
                cluster_of(1, programs, worker=command) as cluster,
            ):
                yield Service(cluster, send)


KINDS: Final = {
    "async": partial(python, "on_loop"),
    "plain": partial(python, "plain"),
    "async-generator": partial(python, "async_generator"),
    "generator": partial(python, "generator"),
    "feed": feed,
    "entities": partial(entities, "on_loop", "on_loop"),
    "entities-thread": partial(entities, "in_any_thread", "in_one_thread"),
    "go": go,
    "http": http,
    "typescript": typescript,
}


async def capacity_per_s(service: Service, work_s: float) -> float:
    """Return the rate of answers while just enough calls are open to keep the worker busy."""
    calls = [Call(key, 0, WAIT_S, work_s) for key in itertools.islice(KEYS, round(0.8 / work_s))]
    waiting, began_s = iter(calls), time.monotonic()

    async def keep_calling():
        for call in waiting:
            call.outcome, _ = await service.send(call)

    await asyncio.gather(*(keep_calling() for _ in range(max(2, round(0.1 / work_s)))))
    return sum(call.outcome == ANSWERED for call in calls) / (time.monotonic() - began_s)


async def run_case(service, work_s, load, per_s, *, is_feed, stretch) -> tuple[float, list[Call]]:
    """Return the answered share of the capacity, or of all calls below it, and those calls."""
    calls = offered(work_s, load, per_s, stretch=stretch)
    if is_feed:
        del calls[round(FEED_WORK_S * per_s) :]
    await service.play(calls)  # which raises if a record is never handled
    await service.play([Call(calls[-1].key, 0, WAIT_S, work_s)])  # late handlers end
    if is_feed and load > 1:
        return len(calls) / max(call.ended_s for call in calls) / per_s, calls
    return answered_share(calls, load, per_s, stretch=stretch), calls


async def run_kind(
    name, work_ms=WORK_MS, loads=LOADS, cure="cured", programs=TODAY, *, is_busy=False
):
    """Print a line for each case, and return the loads with their answered shares.

    If the machine `is_busy`, a call takes longer than its CPU time. The timeout and the phases then
    grow by the same factor, so that as many calls fit into them as on a quiet machine.
    """
    shares = []
    for each_ms in work_ms:
        # Each size gets a new cluster, because a queue remembers its last 256 handler times.
        async with KINDS[name](cure, programs) as service:
            await service.play([Call(KEYS[0], 0, WAIT_S, each_ms / 1000)])
            per_s = await capacity_per_s(service, each_ms / 1000)
            stretch = max(1, 1000 / each_ms / per_s) if is_busy else 1
            for load in loads:
                case = each_ms / 1000, load, per_s
                share, calls = await run_case(
                    service, *case, is_feed=name == "feed", stretch=stretch
                )
                shares.append((load, share))
                title = f"{name}, {each_ms} ms, {load} times {per_s:.0f}/s"
                verdict = "ok    " if is_met(load, share) else "MISSED"
                print(f"{verdict} {title}: {share:.0%} {summary(calls)}", flush=True)
    return shares


def is_met(load: float, share: float) -> bool:
    return share >= (SHARE_MIN if load > 1 else 1)


@click.command()
@click.argument("names", nargs=-1, type=click.Choice(list(KINDS)))
@click.option("--work-ms", multiple=True, default=WORK_MS, help="The CPU time of a call.")
@click.option("--load", "loads", multiple=True, default=LOADS, help="A multiple of the capacity.")
@click.option("--uncured", is_flag=True, help="Ignore the manual's advice.")
@click.option(
    "--release", type=click.Choice(list(RUNNABLE)), help="Run its sidecar and Python SDK, uncured."
)
def main(names, *, work_ms, loads, uncured, release) -> None:
    """Offer each kind half, 1.3 and three times its capacity; exit with 1 if one misses."""
    programs = released(RUNNABLE[release]) if release else TODAY
    options = work_ms, loads, "uncured" if uncured or release else "cured", programs
    cases = [case for name in names or KINDS for case in uvloop.run(run_kind(name, *options))]
    missed = sum(not is_met(*case) for case in cases)
    print(f"{missed} of {len(cases)} targets missed")
    raise SystemExit(bool(missed))


if __name__ == "__main__":
    main()
