"""Each place where a value enters the SDK, as an argument or as the result of a function.

A row passes a value in, and returns what arrives at the other end.
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Callable
from contextlib import aclosing
from dataclasses import dataclass, field
from typing import Any, NamedTuple

import parti
from parti import Client, Outgoing, SyncClient, Worker, kv
from tests.support.waiting import until

_NUMBERS = itertools.count()


def fresh():
    return f"name-{next(_NUMBERS)}"


class Unprintable:
    def __str__(self):
        raise RuntimeError("no text")


@dataclass
class Rig:
    """A client and a worker. The worker calls the function that a message's key names."""

    client: Client
    store: str  # the URL of the entities' database
    worker: Any = None
    functions: dict[bytes, Callable[[], Any]] = field(default_factory=dict)

    async def handle(self, message):
        if message.key in self.functions:
            return self.functions.pop(message.key)()
        return repr((message.partition, message.key, message.payload, dict(message.headers)))

    def key_for(self, function):
        self.functions[key := fresh().encode()] = function
        return key


class Row(NamedTuple):
    samples: tuple[Any, ...]  # a valid value of each built-in type that the place takes
    use: Callable[[Rig, Any], Any]


DATA, TEXT, WHOLE, SECONDS = (b"k\0\xff", "k\xe9"), ("k",), (3,), (7.5, 7)


# --- messages


async def sent(rig, **arguments):
    return (await rig.client.send(**arguments)).payload


async def sent_many(rig, **arguments):
    options = {name: arguments.pop(name) for name in arguments.keys() & {"limit", "timeout"}}
    [outcome] = await rig.client.send_many([Outgoing(**arguments)], **options)
    if isinstance(outcome, Exception):
        raise outcome
    return outcome.payload


async def streamed(rig, **arguments):
    async with rig.client.stream(**arguments) as chunks:
        return b"".join([chunk async for chunk in chunks])


async def sent_blocking(rig, **arguments):
    def send():
        with SyncClient(rig.client.address) as client:
            return client.send(**arguments).payload

    return await asyncio.to_thread(send)


def message_rows(send):
    return {
        "key": Row(DATA, lambda r, v: send(r, key=v)),
        "partition": Row(WHOLE, lambda r, v: send(r, partition=v)),
        "payload": Row(DATA, lambda r, v: send(r, key="k", payload=v)),
        "header name": Row((b"h", "h"), lambda r, v: send(r, key="k", headers=[(v, "v")])),
        "header value": Row((b"v", "v" * 200), lambda r, v: send(r, key="k", headers={"h": v})),
        "timeout": Row(SECONDS, lambda r, v: send(r, key="k", timeout=v)),
    }


def chunks_of(value):
    async def generate():
        yield value

    return generate


def raising(value):
    def fail():
        raise LookupError(value)

    return fail


async def located(rig, **arguments):
    return (await rig.client.locate(**arguments)).partition


async def hashed(_rig, key="k", partitions=8):
    return parti.partition_of(key, partitions)


async def charged(rig, partition=1, amount=1):
    rig.worker.charge(partition, amount)
    return rig.worker._ownership.charges.take()


# --- the store, locks and items


async def put(rig, key="k", value="v", **options):
    await rig.client.kv.put(key, value, **options)
    return (await rig.client.kv.get(key, **options)).value


async def read_stale(rig, key):
    await put(rig, key)
    return (await rig.client.kv.get(key, stale=True)).value


async def deleted(rig, key):
    await put(rig, key)
    return await rig.client.kv.delete(key)


async def swapped(rig, key=None, value="v", expect=0):
    key = fresh() if key is None else key
    done = await rig.client.kv.cas(key, value, expect=expect)
    entry = await rig.client.kv.get(key)
    await rig.client.kv.delete(key)
    return done.ok, entry and entry.value


async def transacted(rig, key="k", value="v"):
    await rig.client.kv.txn(then=[kv.Put(key, value)])
    done = await rig.client.kv.txn([kv.Compare(key, value=value)], [kv.Get(key), kv.Delete(key)])
    return done.succeeded, done.actions[0].value


async def compared(rig, relation="<", revision=3):
    return (await rig.client.kv.txn([kv.Compare("absent", relation, revision=revision)])).succeeded


async def paged(rig, prefix="k", **options):
    for key in (*DATA, "k1", "k2", "k3"):
        await put(rig, key)
    return [item.key for item in (await rig.client.kv.page(prefix, **options)).items]


async def watched(rig, prefix):
    async with aclosing(rig.client.kv.watch(prefix)) as changes:
        await put(rig, prefix)
        return (await anext(changes)).key


async def elected(rig, name="e", value="v", ttl=None, **options):
    election = rig.client.elect(name, value, ttl=ttl)
    assert await election.acquire(**options)
    try:
        return election.name, (await election.leader()).value
    finally:
        await election.release()


async def listed(rig, set_name="s", name="n", **options):
    items = rig.client.items(set_name)
    await items.add(name, **options)
    return await items.list(), await items.get(name), await items.remove(name)


ROWS = {
    **{
        f"{title} {name}": row
        for title, send in {
            "send": sent,
            "send_many": sent_many,
            "stream": streamed,
            "blocking send": sent_blocking,
        }.items()
        for name, row in message_rows(send).items()
    },
    "send_many limit": Row(WHOLE, lambda r, v: sent_many(r, limit=v, key="k")),
    "large payload": Row((b"x" * 70_000,), lambda r, v: sent(r, key="k", payload=v)),
    "reply": Row(DATA, lambda r, v: sent(r, key=r.key_for(lambda: v))),
    "streamed reply": Row(DATA, lambda r, v: streamed(r, key=r.key_for(lambda: v))),
    "chunk": Row(DATA, lambda r, v: streamed(r, key=r.key_for(chunks_of(v)))),
    "joined chunk": Row(DATA, lambda r, v: sent(r, key=r.key_for(lambda: iter([v])))),
    "locate key": Row(DATA, lambda r, v: located(r, key=v)),
    "locate partition": Row(WHOLE, lambda r, v: located(r, partition=v)),
    "locate timeout": Row(SECONDS, lambda r, v: located(r, key="k", timeout=v)),
    "partition_of key": Row(DATA, lambda r, v: hashed(r, key=v)),
    "partition_of count": Row(WHOLE, lambda r, v: hashed(r, partitions=v)),
    "charge partition": Row(WHOLE, lambda r, v: charged(r, partition=v)),
    "charge amount": Row(SECONDS, lambda r, v: charged(r, amount=v)),
    "put key": Row(DATA, lambda r, v: put(r, key=v)),
    "put value": Row(DATA, lambda r, v: put(r, value=v)),
    "put timeout": Row(SECONDS, lambda r, v: put(r, timeout=v)),
    "stale get key": Row(DATA, read_stale),
    "delete key": Row(DATA, deleted),
    "cas key": Row(DATA, lambda r, v: swapped(r, key=v)),
    "cas value": Row(DATA, lambda r, v: swapped(r, value=v)),
    "cas expect": Row((0, 3), lambda r, v: swapped(r, expect=v)),
    "txn key": Row(DATA, lambda r, v: transacted(r, key=v)),
    "txn value": Row(DATA, lambda r, v: transacted(r, value=v)),
    "txn relation": Row(("<",), lambda r, v: compared(r, relation=v)),
    "txn revision": Row(WHOLE, lambda r, v: compared(r, revision=v)),
    "page prefix": Row(DATA, paged),
    "page after": Row(DATA, lambda r, v: paged(r, after=v)),
    "page limit": Row(WHOLE, lambda r, v: paged(r, limit=v)),
    "watch prefix": Row(DATA, watched),
    "lock name": Row(DATA, lambda r, v: elected(r, name=v)),
    "lock value": Row(DATA, lambda r, v: elected(r, value=v)),
    "lock ttl": Row(SECONDS, lambda r, v: elected(r, ttl=v)),
    "lock timeout": Row(SECONDS, lambda r, v: elected(r, timeout=v)),
    "item set": Row(TEXT, lambda r, v: listed(r, set_name=v)),
    "item name": Row(TEXT, lambda r, v: listed(r, name=v)),
    "item weight": Row(WHOLE, lambda r, v: listed(r, weight=v)),
}


# --- entities


class Box(parti.Entity):
    held: list[str] = parti.field(list)

    async def run(self, name: str) -> Any:
        return TURNS.pop(name)(self)

    async def note(self, value: Any = None) -> None:
        self.held.append(repr((self.key, value, dict(self.headers))))

    async def take(self) -> list[str]:
        held, self.held = self.held, []
        return held


TURNS: dict[str, Callable[[Box], Any]] = {}


def turn(rig, function, key="k"):
    TURNS[name := fresh()] = function
    return rig.client.entity(Box, key).run(name)


async def noted(rig, key="k", value=None, **options):
    await rig.client.entity(Box, key, **options).note(value)
    return await rig.client.entity(Box, key).take()


async def repeated(rig, call_id):
    key = fresh()
    for _ in range(2):
        await rig.client.entity(Box, key, call_id=call_id).note()
    cancelled = await rig.client.cancel(Box.note, key, call_id)
    return len(await rig.client.entity(Box, key).take()), cancelled


async def later(rig, function):
    """Run a turn, and return what its tell or reminder has noted."""
    await turn(rig, function)
    async with asyncio.timeout(20):
        while not (held := await rig.client.entity(Box, "k").take()):  # noqa: ASYNC110
            await asyncio.sleep(0.005)
    return held


ANY_VALUE = (*DATA, *SECONDS)
ENTITY_ROWS = {
    "entity key": Row((b"k", "k\xe9"), lambda r, v: noted(r, key=v)),
    "entity call_id": Row((b"id", "id"), repeated),
    "entity timeout": Row(SECONDS, lambda r, v: noted(r, timeout=v)),
    "entity header": Row(TEXT, lambda r, v: noted(r, headers={"h": v})),
    "tell key": Row(TEXT, lambda r, v: later(r, lambda e: e.tell(Box.note, v))),
    "reminder name": Row(
        TEXT, lambda r, v: later(r, lambda e: e.remind(Box.note, after=0, name=v))
    ),
    "reminder delay": Row((0, 0.0), lambda r, v: later(r, lambda e: e.remind(Box.note, after=v))),
}
# These keep enums, and take arrays as lists: `entities/test_library_values.py` has those cases.
ENTITY_VALUE_ROWS = {
    "entity argument": Row(ANY_VALUE, lambda r, v: noted(r, value=v)),
    "entity result": Row(ANY_VALUE, lambda r, v: turn(r, lambda _: v)),
    "tell argument": Row(ANY_VALUE, lambda r, v: later(r, lambda e: e.tell(Box.note, "k", v))),
}


# --- a worker's options, each of which gets a worker of its own


async def served(rig, **options):
    options = {"memory_format": "m", "on_assigned": lambda *_, memory: None} | options
    async with Worker(rig.handle, rig.client.address, **options) as worker:
        await worker.ready()
        await until(lambda: len(worker.partitions) == worker.partition_count)
        return await sent(rig, key="k"), worker.credits, worker.partition_credits


async def served_entities(rig, **options):
    worker = parti.EntityWorker(Box, store=rig.store, address=rig.client.address, **options)
    async with worker:
        return await noted(rig)


OPTION_ROWS = {
    f"worker {name}": Row(samples, lambda r, v, name=name: served(r, **{name: v}))
    for name, samples in {
        "name": (b"w", "w"),
        "concurrency": ("key",),
        "memory_format": TEXT,
        "credits": WHOLE,
        "partition_credits": WHOLE,
        "threads": WHOLE,
        "drain_timeout": SECONDS,
        "blocked_after": SECONDS,
    }.items()
} | {
    f"entity worker {name}": Row(samples, lambda r, v, name=name: served_entities(r, **{name: v}))
    for name, samples in {
        "sleep_after": SECONDS,
        "awake_max": WHOLE,
        "remember_calls": (90.0, 90),
        "turn_timeout": SECONDS,
    }.items()
}
