"""The features, each with its rows. The title's braces stand for the sizes of its inputs."""

import asyncio
import logging
import sqlite3
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, aclosing, asynccontextmanager, closing, nullcontext
from pathlib import Path
from typing import Final
from unittest.mock import patch

import yaml

from parti import ItemSpec, kv
from parti.entities.testing import Sandbox
from tests.bench.breadth import callers, clients, commands, programs
from tests.bench.breadth.callers import HttpCaller, InGo, InPython, InTypeScript, PythonCaller
from tests.bench.breadth.clients import Blocking, Grpc, Http, Python
from tests.bench.breadth.commands import Cli, Command
from tests.bench.breadth.inputs import fresh_name
from tests.bench.breadth.kinds import Account, Book
from tests.bench.breadth.measuring import Row, Trial, feature
from tests.bench.breadth.programs import Go, GoCaller, TypeScript, TypeScriptCaller

CONCURRENT: Final = Python, TypeScript, Go, Http, Grpc
CLIENTS: Final = Python, Blocking, TypeScript, Go, Http, Grpc
CALLERS: Final = PythonCaller, TypeScriptCaller, GoCaller, HttpCaller
LANGUAGES: Final = InPython, InTypeScript, InGo
SANDBOXES: Final = callers.PythonSandbox, programs.TypeScriptSandbox, programs.GoSandbox
CALLS: Final = 20  # in a job whose input is what the store holds
ENTRIES: Final = 3  # in the log of each saved entity


def values(pairs: list[tuple[str, str]]) -> list[str]:
    return [value for _, value in pairs]


# --- messages ---


@feature("{} messages in flight", "message", 20, *CONCURRENT)
async def messages(trial: Trial) -> None:
    pairs = trial.pairs("key")
    for way in trial:
        assert await way.send(pairs) == values(pairs)


@feature("a batch of {} messages", "message", 150, Python, Blocking, Http, Grpc)
async def batch(trial: Trial) -> None:
    pairs = trial.pairs("key")
    for way in trial:
        assert await way.send_many(pairs) == values(pairs)


@feature("a message of {} kB", "kB", 90, *CLIENTS)
async def large_message(trial: Trial) -> None:
    payload = trial.kilobytes(trial.size).encode()
    for way in trial:
        assert await way.echo(payload) is True


@feature("a stream of {} chunks", "chunk", 200, *CLIENTS, Cli)
async def stream(trial: Trial) -> None:
    chunks = trial.texts()
    for way in trial:
        assert await way.stream("\n".join(chunks)) == chunks


@feature(
    "{} requests through the gateway", "request", 20, Row(programs.Gateway, "", Row(programs.Nginx))
)
async def requests(trial: Trial) -> None:
    pairs = [(f"key{number}", text) for number, text in enumerate(trial.texts())]
    for way in trial:
        assert await way.post(pairs) == values(pairs)


@feature("{} kB through the gateway", "kB", 100, Row(programs.Gateway, "", Row(programs.Nginx)))
async def large_request(trial: Trial) -> None:
    text = trial.kilobytes(trial.size)
    for way in trial:
        assert await way.post([("key", text)]) == [text]


@feature(
    "a feed's backlog of {} records",
    "record",
    100,
    Row(clients.NatsFeed, "", Row(clients.PlainNats)),
    Row(clients.RedisFeed, "", Row(clients.PlainRedis)),
)
async def feed(trial: Trial) -> None:
    pairs = [(f"key{number}", text) for number, text in enumerate(trial.texts())]
    for way in trial:
        assert await way.read(pairs) == trial.size


# --- the store and items ---


@asynccontextmanager
async def stored(trial: Trial) -> AsyncIterator[tuple[str, list[tuple[str, str]], int]]:
    """Fill a prefix for the block; yield it, its pairs, and the revision before them."""
    store, prefix = (await trial.lab.way(Python)).client.kv, fresh_name()
    pairs, revision = trial.pairs(prefix), await store.put("start", prefix)
    batches = [pairs[start : start + 128] for start in range(0, len(pairs), 128)]
    for each in batches:
        await store.txn(then=[kv.Put(*pair) for pair in each])
    yield prefix, pairs, revision
    await asyncio.gather(*(store.txn(then=[kv.Delete(key) for key, _ in x]) for x in batches))


@feature("a put into a store of {} keys", "put", 300, *CLIENTS, items=CALLS)
async def put(trial: Trial) -> None:
    async with stored(trial) as (_, pairs, _):
        for way in trial:
            assert len({*await way.put(pairs[:CALLS])}) == CALLS


@feature("a get from a store of {} keys", "get", 300, *CLIENTS, items=CALLS)
async def get(trial: Trial) -> None:
    async with stored(trial) as (_, pairs, _):
        for way in trial:
            assert await way.get([key for key, _ in pairs[:CALLS]]) == values(pairs[:CALLS])


@feature("{} gets in flight", "get", 100, Python, Row(Python, "stale"))
async def concurrent_gets(trial: Trial) -> None:
    async with stored(trial) as (_, pairs, _):
        for way in trial:
            assert await way.get_all([key for key, _ in pairs], bool(way.variant)) == values(pairs)


@feature("a transaction of {} puts", "put", 12, *CONCURRENT)
async def transaction(trial: Trial) -> None:
    pairs = trial.pairs("transaction")
    for way in trial:
        assert await way.txn(pairs) is True


@feature("a range of {} keys", "key", 300, *CLIENTS, Cli)
async def key_range(trial: Trial) -> None:
    async with stored(trial) as (prefix, pairs, _):
        for way in trial:
            assert await way.range(prefix) == values(sorted(pairs))


@feature("a watch of {} changes", "change", 300, *CLIENTS)
async def watch(trial: Trial) -> None:
    async with stored(trial) as (prefix, pairs, revision):
        for way in trial:
            assert sorted(await way.watch(prefix, revision, len(pairs))) == sorted(values(pairs))


@feature("a put beside {} watches", "put", 30, Row(Python, "", Row(Python, "none")), items=CALLS)
async def quiet_watches(trial: Trial) -> None:
    store, pairs = (await trial.lab.way(Python)).client.kv, trial.pairs("tenant")
    others = trial.pairs("other", CALLS)
    async with AsyncExitStack() as stack:
        watches = []
        for way in trial:
            if way.variant:
                await stack.aclose()
            elif not watches:
                watches = [
                    await stack.enter_async_context(aclosing(store.watch(k))) for k, _ in pairs
                ]
                await asyncio.gather(*map(anext, watches), *(store.put(*pair) for pair in pairs))
            assert len({*await way.put(others)}) == CALLS


@feature("a lock with {} waiters", "waiter", 8, Python, TypeScript, Go)
async def lock(trial: Trial) -> None:
    for way in trial:
        assert len({*await way.lock(fresh_name(), trial.size)}) == trial.size


def items_of(trial: Trial, name: str) -> list[dict]:
    return [
        {"name": key, "weight": len(text), "data": trial.random.choice([text, {"plan": [text, 1]}])}
        for key, text in trial.pairs(name)
    ]


@feature("adding {} items", "item", 60, Python, Row(Cli, "CSV"), Row(commands.CliWithYaml, "YAML"))
async def add_items(trial: Trial) -> None:
    items, client = items_of(trial, "added"), (await trial.lab.way(Python)).client
    for way in trial:
        assert await way.add_items("added", items) == trial.size
        await client.items("added").remove_many(item["name"] for item in items)


@feature("listing {} items", "item", 150, Python, Cli, Row(commands.CliOnTerminal, "terminal"))
async def list_items(trial: Trial) -> None:
    items, client = items_of(trial, "listed"), (await trial.lab.way(Python)).client
    names = sorted(item["name"] for item in items)
    await client.items("listed").add_many(ItemSpec(**item) for item in items)
    for way in trial:
        assert await way.list_items("listed") == names
    await client.items("listed").remove_many(names)


@feature("starting and stopping {} items", "item", 60, Row(Python, "", Row(clients.Tasks)))
async def run_items(trial: Trial) -> None:
    names = [key for key, _ in trial.pairs("item")]
    for way in trial:
        assert await way.run_items(names) == trial.size


# --- entities ---


@feature("{} entities called at once", "call", 10, *CALLERS)
async def calls(trial: Trial) -> None:
    for way in trial:
        assert await way.add([fresh_name() for _ in range(trial.size)]) == [1] * trial.size


@feature("an argument and a result of {} records", "record", 100, *CALLERS)
async def arguments(trial: Trial) -> None:
    records = trial.records()
    for way in trial:
        assert await way.fill(fresh_name(), records) == records


ARGUMENTS: Final = {"a union": "union", "defaults and a chosen id": "defaults"}


@feature(
    "an argument of {} records",
    "record",
    200,
    *(Row(callers.Arguments, variant, Row(callers.Arguments)) for variant in ARGUMENTS),
)
async def special_arguments(trial: Trial) -> None:
    records = trial.records()
    for way in trial:
        assert await getattr(way, ARGUMENTS.get(way.variant, "plain"))(records) == trial.size


KINDS: Final = {
    "one zoned time": "Zoned",
    "one subclass": "Refunds",
    "a tuple in `Any`": "Untyped",
    "a deque": "Queue",
    "a constraint": "CheckedList",
    "slots": "SlottedList",
    "a `Literal`": "NotedList",
}


@feature(
    "a turn on {} records",
    "record",
    150,
    Row(InPython, "", Row(callers.Msgspec)),
    *(Row(InPython, variant, Row(InPython, "", Row(callers.Msgspec))) for variant in KINDS),
    Row(InPython, "pydantic", Row(callers.Pydantic)),
    Row(InTypeScript, "", Row(programs.TypeScriptJson)),
    Row(InGo, "", Row(programs.GoJson)),
)
async def turn(trial: Trial) -> None:
    records, keys = trial.records(), {}
    for way in trial:
        if not isinstance(way.untimed, HttpCaller):
            assert await way.round_trip(records) == trial.size
            continue
        kind = (KINDS | {"pydantic": "ModelList", "": "Book"})[way.variant]
        if way not in keys:
            keys[way] = fresh_name()
            await way.untimed.call(keys[way], "fill", records, kind=kind)
        assert await way.touch(keys[way], kind) == trial.size


@feature(
    "a turn on {} records of another release",
    "record",
    200,
    Row(callers.Releases, "a rollback", Row(callers.Releases)),
    Row(callers.Releases, "`previous`", Row(callers.Releases, "a first turn")),
)
async def other_release(trial: Trial) -> None:
    records = trial.records()
    with patch.object(logging, "lastResort", logging.NullHandler()):
        for way in trial:
            assert await way.touch(records, way.variant) == trial.size


@feature("refusing a state of {} MB", "MB", 2, Row(callers.PythonSandbox, "", Row(callers.Msgspec)))
async def refusal(trial: Trial) -> None:
    records = trial.records(100)
    with patch.object(logging, "lastResort", logging.NullHandler()):
        for way in trial:
            assert await way.refuse(records, 90 * trial.size)


@feature("a turn that yields {} chunks", "chunk", 100, *CALLERS, callers.BlockingCaller)
async def chunks(trial: Trial) -> None:
    texts = trial.texts()
    for way in trial:
        assert await way.say(fresh_name(), texts) == texts


@feature("{} tells of one turn", "tell", 10, *LANGUAGES)
async def tells(trial: Trial) -> None:
    for way in trial:
        await way.until_done(key := fresh_name(), "tell_all", trial.texts())
        assert await way.untimed.call(f"{key}-to", "total") == trial.size


@feature("{} reminders of one turn", "reminder", 10, *LANGUAGES)
async def reminders(trial: Trial) -> None:
    for way in trial:
        await way.until_done(key := fresh_name(), "remind_all", trial.texts())
        assert await way.untimed.call(key, "total") == trial.size


@feature("appending {} entries to a log", "entry", 120, *LANGUAGES)
async def append(trial: Trial) -> None:
    records = trial.records()
    for way in trial:
        assert await way.call(fresh_name(), "append", records) == trial.size


@feature("reading {} entries of a log", "entry", 120, *LANGUAGES, commands.EntitiesCli)
async def read_log(trial: Trial) -> None:
    records, key = trial.records(), fresh_name()
    for language in LANGUAGES:
        await (await trial.lab.way(language)).call(key, "append", records)
    for way in trial:
        assert await way.call(key, "read") == records


@feature("writing {} entries of a map", "entry", 60, *LANGUAGES)
async def write_map(trial: Trial) -> None:
    records = trial.records()
    for way in trial:
        assert await way.call(fresh_name(), "store", records) == trial.size


async def mapped(trial: Trial) -> tuple[str, dict[str, dict]]:
    """Fill the map of an entity in each language; return its key and the entries."""
    records, key = trial.records(), fresh_name()
    for language in LANGUAGES:
        await (await trial.lab.way(language)).call(key, "store", records)
    return key, {str(number): record for number, record in enumerate(records)}


@feature("reading {} entries of a map", "entry", 60, *LANGUAGES)
async def read_map(trial: Trial) -> None:
    key, entries = await mapped(trial)
    for way in trial:
        assert await way.call(key, "look_up", [*entries]) == [*entries.values()]


@feature("a page of {} entries of a map", "entry", 60, *LANGUAGES, commands.EntitiesCli)
async def page_of_map(trial: Trial) -> None:
    key, entries = await mapped(trial)
    for way in trial:
        assert await way.call(key, "page") == [entries[name] for name in sorted(entries)]


@feature("editing {} entries of a map", "entry", 60, *LANGUAGES)
async def edit_map(trial: Trial) -> None:
    key, entries = await mapped(trial)
    for way in trial:
        assert await way.call(key, "edit", [*entries]) == trial.size


@feature(
    "a change of 200 records for {} viewers", "viewer", 10, PythonCaller, HttpCaller, *LANGUAGES[1:]
)
async def viewers(trial: Trial) -> None:
    records = trial.records(200)
    for way in trial:
        key, owner = fresh_name(), way.untimed
        await owner.do(nullcontext, "fill", key, records)
        async with AsyncExitStack() as stack:
            readers = [owner.follow(key) for _ in range(trial.size)]
            for reader in readers:
                stack.push_async_callback(reader.aclose)
            await asyncio.gather(*map(anext, readers))
            for count in (1, 2):
                assert await way.change(key, readers) == [count] * trial.size


@feature("{} calls in a sandbox", "call", 10, *SANDBOXES)
async def sandbox_calls(trial: Trial) -> None:
    keys = [key for key, _ in trial.pairs("key")]
    for way in trial:
        assert await way.sandbox_calls(keys) == [1] * trial.size


@feature("{} due times in a sandbox", "due time", 10, *SANDBOXES)
async def sandbox_reminders(trial: Trial) -> None:
    for way in trial:
        assert await way.sandbox_reminders(trial.texts()) == trial.size


@feature("writing and reading {} entries of a map in a sandbox", "entry", 60, *SANDBOXES)
async def sandbox_map(trial: Trial) -> None:
    records = trial.records()
    for way in trial:
        assert await way.sandbox_map(records) == trial.size


@feature("{} turns that add to a map and read a page in a sandbox", "turn", 20, *SANDBOXES)
async def sandbox_map_turns(trial: Trial) -> None:
    records = trial.records()
    for way in trial:
        assert await way.sandbox_map_turns(records) == [1] * trial.size


# --- commands on files ---


async def saved(trial: Trial) -> tuple[Path, list[dict]]:
    """Return a database of entities with logs, and the last record of each. Features share it."""
    path, records = trial.lab.folder / f"{trial.seed}-{trial.size}.db", trial.records()
    if not path.exists():
        async with Sandbox(Account, store=f"sqlite:///{path}", blocked_after=None) as sandbox:
            accounts = (sandbox.entity(Account, f"{n:05}") for n in range(trial.size))
            pairs = zip(accounts, callers.as_records(records), strict=True)
            await asyncio.gather(*(account.book([x] * ENTRIES) for account, x in pairs))
    return path, records


ON_DATABASE: Final = Row(Command, "", Row(commands.Sqlite))


@feature("`export` of {} entities with logs", "entity", 100, ON_DATABASE)
async def export(trial: Trial) -> None:
    path, _ = await saved(trial)
    for way in trial:
        assert await way.export(path) == ENTRIES * trial.size


@feature("`check` of {} entities with logs", "entity", 100, ON_DATABASE)
async def check(trial: Trial) -> None:
    path, _ = await saved(trial)
    for way in trial:
        assert f"entries: {ENTRIES * trial.size}" in await way.check(path)


@feature("a query table of {} entities", "entity", 100, ON_DATABASE)
async def table(trial: Trial) -> None:
    path, records = await saved(trial)
    for way in trial:
        assert await way.table(path) == [(record["name"], record["price"]) for record in records]


async def saved_map(trial: Trial) -> tuple[Path, list[dict]]:
    """Like `saved`, for one entity whose map has all records."""
    path, records = trial.lab.folder / f"map-{trial.seed}-{trial.size}.db", trial.records()
    if not path.exists():
        async with Sandbox(Book, store=f"sqlite:///{path}", blocked_after=None) as sandbox:
            await sandbox.entity(Book, "a").store(callers.as_records(records))
    return path, records


@feature("`export` of a map with {} entries", "entry", 200, ON_DATABASE)
async def export_map(trial: Trial) -> None:
    path, _ = await saved_map(trial)
    for way in trial:
        assert await way.export_map(path) == trial.size


@feature("`check` of a map with {} entries", "entry", 200, ON_DATABASE)
async def check_map(trial: Trial) -> None:
    path, _ = await saved_map(trial)
    for way in trial:
        assert f"entries: {trial.size}" in await way.check_map(path)


@feature("a query table of a map with {} entries", "entry", 200, ON_DATABASE)
async def table_of_map(trial: Trial) -> None:
    path, records = await saved_map(trial)
    for way in trial:
        assert sorted(await way.table_of_map(path)) == sorted(
            (x["name"], x["price"]) for x in records
        )


@feature("`reset` of a map with {} entries", "entry", 200, ON_DATABASE)
async def reset(trial: Trial) -> None:
    path, _ = await saved_map(trial)
    for way in trial:
        await way.reset(emptied := path.copy(path.with_name(f"{fresh_name()}.db")))
        with closing(sqlite3.connect(emptied)) as database:
            assert not database.execute("SELECT * FROM parti_entity").fetchall()


@feature(
    "`convert` among {} Deployments", "Deployment", 10, Row(Command, "", Row(commands.Libyaml))
)
async def convert(trial: Trial) -> None:
    deployments = trial.deployments()
    text = yaml.dump_all(deployments, Dumper=yaml.CSafeDumper)
    for way in trial:
        assert await way.convert(text) == deployments[0]["spec"]["replicas"]
