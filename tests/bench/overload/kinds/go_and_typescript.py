"""Workers, entities and callers in Go and TypeScript."""

import os
import tempfile
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

from tests.bench.overload.kinds.python import as_message, called_from_python
from tests.bench.overload.service import Kind, Service, cluster_of, piped
from tests.bench.overload.situations import ISOLATION, SITUATIONS
from tests.released.programs import RUNNABLE, TODAY
from tests.sdks.deployment import with_host
from tests.support.sdks import go_worker_app, released_go_worker_app, typescript_app

FOLDER = Path(__file__).parents[1]
# Concurrent calls from these languages have no order, so the burst comes from Python.
UNORDERED = tuple(name for name in SITUATIONS if name != "burst")


def go(mode, programs=TODAY):
    if programs.version == TODAY.version:
        return [*go_worker_app(FOLDER / "sleeper_go"), mode]
    commit = RUNNABLE[programs.version.removesuffix(".dev0")]
    return [*released_go_worker_app(FOLDER / "sleeper_go", commit), mode]


def typescript(mode):
    return [*typescript_app(FOLDER / "sleeper_ts"), mode]


@asynccontextmanager
async def called_by(caller, members, programs, **options):
    async with cluster_of(members, programs, **options) as cluster:
        first = cluster.addresses("m1")
        addresses = {"PARTI_ADDRESS": first.app, "PARTI_URL": f"http://{first.http}"}
        async with piped(caller, os.environ | addresses) as send:
            yield Service(cluster, send)


def messages(language, mode, concurrency, members, programs):
    """Start Go workers, and a caller in this language."""
    return called_by(language(mode), members, programs, worker=go(concurrency, programs))


def messages_from_python(members, programs):
    return called_from_python(as_message, members, programs, worker=go("key", programs))


@asynccontextmanager
async def entities(language, members, programs):
    with tempfile.TemporaryDirectory(prefix="parti-bench-") as folder:
        server, store = language("entities"), f"sqlite:///{folder}/entities.db"
        options = {"worker": server, "entity_store": store}
        if programs.version != TODAY.version:
            assert members == 1, "a released entity host runs only in a cluster of one member"
            options = {"worker": with_host(server, store, programs.python)}
        async with called_by(language("call"), members, programs, **options) as service:
            yield service


KINDS = [
    Kind("go", partial(messages, go, "send", "partition"), UNORDERED, serial="partition"),
    Kind("go-keys", messages_from_python, ("burst", "hot_key")),
    Kind("go-http", partial(messages, go, "post", "key"), ISOLATION),
    Kind("go-entities", partial(entities, go), UNORDERED),
    Kind("typescript", partial(messages, typescript, "post", "key"), ISOLATION),
    Kind("typescript-entities", partial(entities, typescript), UNORDERED),
]
