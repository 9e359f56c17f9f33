"""Python workers and entities, called by the Python client."""

import tempfile
from contextlib import asynccontextmanager
from functools import partial

import parti
from parti._limits import HANDLER_THREADS
from tests.bench.overload.service import CRASH, Kind, Service, cluster_of
from tests.bench.overload.situations import SITUATIONS
from tests.bench.overload.sleeping_worker import Sleeper
from tests.overload.judge import ANSWERED, FAILED, REFUSED, UNKNOWN

WORKER = "tests.bench.overload.sleeping_worker"
OUTCOMES = {parti.Executed.NO: REFUSED, parti.Executed.UNKNOWN: UNKNOWN, parti.Executed.YES: FAILED}


def as_message(client, call):
    """Send a message whose payload is the seconds of work."""
    fatal = call.work_s == CRASH
    return client.send(
        key=call.key, payload=str(call.work_s), timeout=call.timeout_s, idempotent=fatal
    )


def as_entity_call(client, call):
    return client.entity(Sleeper, call.key, timeout=call.timeout_s).work(float(call.work_s))


@asynccontextmanager
async def called_from_python(make, members, programs, **options):
    """Start a cluster with these options, and call it with `as_message` or `as_entity_call`."""

    async def send(call):
        try:
            await make(client, call)
        except parti.PartiError as error:
            return OUTCOMES[error.executed], error.reason.name
        return ANSWERED, ""

    async with (
        cluster_of(members, programs, **options) as cluster,
        parti.Client(cluster.addresses("m1").app) as client,
    ):
        yield Service(cluster, send)


def worker(handler, concurrency, members, programs):
    command = programs.with_sdk(WORKER, handler, concurrency)
    return called_from_python(as_message, members, programs, worker=command)


@asynccontextmanager
async def entities(members, programs):
    with tempfile.TemporaryDirectory(prefix="parti-bench-") as folder:
        command = programs.with_sdk(WORKER, "entities", f"sqlite:///{folder}/entities.db")
        async with called_from_python(as_entity_call, members, programs, worker=command) as service:
            yield service


kind = partial(Kind, external=False)
KINDS = [
    kind("python", partial(worker, "awaiting", "partition"), (*SITUATIONS,), serial="partition"),
    kind("python-keys", partial(worker, "awaiting", "key"), ("burst", "hot_key")),
    kind(
        "python-threads",
        partial(worker, "plain", "key"),
        ("overload", "stuck_partitions"),
        slots=HANDLER_THREADS,
        work_s=0.15,
    ),
    kind("python-computing", partial(worker, "computing", "key"), ("overload",), slots=1),
    kind("python-entities", entities, (*SITUATIONS,)),
]
