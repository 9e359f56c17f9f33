"""Arguments as users really pass them are accepted, or rejected at the call with a clear error."""

import linecache
import math
import sys
from collections.abc import AsyncIterator, Callable
from datetime import timedelta
from decimal import Decimal
from pathlib import Path
from typing import Any
from uuid import UUID

import pytest

import parti
from parti import Client, Message, NotExecuted, Outgoing, PartiError, Reason, Worker, kv
from parti.feeds import Feed
from parti.kafka import KafkaTopic
from parti.nats import NatsStream
from parti.redis import RedisStreams
from parti.testing import FakeSidecar, run_handler

SURROGATE = "\ud83d"  # a lone surrogate, which JSON allows
NO_TEXT: list[Any] = [None, 7, 1.5, UUID(int=1), ["k"], {"k": 1}, SURROGATE]
NO_SECONDS: list[Any] = ["5", math.nan, [5], b"5"]
NO_NUMBER: list[Any] = ["3", 3.0, b"3", [3], -1, 1 << 70]
Call = Callable[[Client, Any], Any]


async def echo(message: Message) -> bytes:
    return message.payload + message.headers.get("h", "").encode()


@pytest.fixture
async def client() -> AsyncIterator[Client]:
    async with FakeSidecar() as sidecar, Worker(echo, sidecar.address):
        await sidecar.wait_started()
        async with Client(sidecar.address) as opened:
            yield opened


_PACKAGE = Path(parti.__file__).parent


def was_refused(error: BaseException) -> bool:
    """Return whether parti raised the error itself, rather than a library that it called."""
    trace = error.__traceback__
    assert trace is not None
    while trace.tb_next is not None:
        trace = trace.tb_next
    code = trace.tb_frame.f_code.co_filename
    if code.startswith("parti/"):  # compiled code knows only the end of its source's path
        code = str(_PACKAGE.parent / code)
    line = linecache.getline(code, trace.tb_lineno).strip()
    return Path(code).is_relative_to(_PACKAGE) and (
        line.startswith("raise ") or line == "return await future"
    )


async def outcome(call: Call, client: Client, value: object) -> None:
    made = call(client, value)
    if hasattr(made, "__anext__"):
        await anext(made)
    elif hasattr(made, "__await__"):
        await made


CALLS: list[tuple[str, Call, list[Any]]] = [
    ("send key", lambda c, v: c.send(key=v), NO_TEXT),
    ("send payload", lambda c, v: c.send(key="k", payload=v), NO_TEXT),
    ("send partition", lambda c, v: c.send(partition=v), NO_NUMBER),
    ("send timeout", lambda c, v: c.send(key="k", timeout=v), [*NO_SECONDS, None, 0, -1, math.inf]),
    (
        "send headers",
        lambda c, v: c.send(key="k", headers=v),
        [{"n": 1}, {1: "n"}, "n", 7, {"n": SURROGATE}, {"n": b"\xff"}],
    ),
    ("send_many", lambda c, v: c.send_many(v), [None, 7, Outgoing(key="k")]),
    ("send_many timeout", lambda c, v: c.send_many([], timeout=v), [*NO_SECONDS, None, 0]),
    ("locate key", lambda c, v: c.locate(key=v), NO_TEXT),
    ("locate partition", lambda c, v: c.locate(partition=v), NO_NUMBER),
    ("locate timeout", lambda c, v: c.locate(partition=1, timeout=v), NO_SECONDS),
    ("ready timeout", lambda c, v: c.ready(v), [*NO_SECONDS, None]),
    ("lock name", lambda c, v: c.lock(v), NO_TEXT),
    ("lock value", lambda c, v: c.lock("l", value=v), NO_TEXT),
    ("lock ttl", lambda c, v: c.lock("l", ttl=v), [*NO_SECONDS, math.inf]),
    ("lock timeout", lambda c, v: c.lock("l").acquire(timeout=v), NO_SECONDS),
    ("elect value", lambda c, v: c.elect("l", v), NO_TEXT),
    ("get key", lambda c, v: c.kv.get(v), NO_TEXT),
    ("get timeout", lambda c, v: c.kv.get("k", timeout=v), [*NO_SECONDS, None]),
    ("get stale timeout", lambda c, v: c.kv.get("k", stale=True, timeout=v), [*NO_SECONDS, None]),
    ("page prefix", lambda c, v: c.kv.page(v), NO_TEXT),
    ("page after", lambda c, v: c.kv.page(after=v), NO_TEXT[1:]),
    ("page limit", lambda c, v: c.kv.page(limit=v), NO_NUMBER),
    ("range prefix", lambda c, v: c.kv.range(v), NO_TEXT),
    ("watch prefix", lambda c, v: c.kv.watch(v), NO_TEXT),
    ("watch after", lambda c, v: c.kv.watch(after=v), NO_NUMBER),
    ("put key", lambda c, v: c.kv.put(v, "v"), NO_TEXT),
    ("put value", lambda c, v: c.kv.put("k", v), NO_TEXT),
    ("put timeout", lambda c, v: c.kv.put("k", "v", timeout=v), [*NO_SECONDS, None]),
    ("delete key", lambda c, v: c.kv.delete(v), NO_TEXT),
    ("cas expect", lambda c, v: c.kv.cas("k", "v", expect=v), [None, *NO_NUMBER]),
    ("txn compare", lambda c, v: c.kv.txn(v), [None, 7, kv.Compare("k", value="v"), [kv.Get("k")]]),
    ("txn then", lambda c, v: c.kv.txn(then=v), [None, 7, kv.Get("k"), ["k"], [kv.Get(7)]]),  # type: ignore[arg-type]
    ("compare revision", lambda c, v: c.kv.txn([kv.Compare("k", revision=v)]), NO_NUMBER),
    (
        "compare relation",
        lambda c, v: c.kv.txn([kv.Compare("k", v, value="v")]),
        [None, "=", ["=="]],
    ),
    ("worker handler", lambda _, v: Worker(v), [None, "handle", b""]),
    ("worker callback", lambda _, v: Worker(echo, on_assigned=v), ["f", 7]),
    ("worker credits", lambda _, v: Worker(echo, credits=v), [None, "9", 1.5, 0, 1 << 63]),
    ("worker partition_credits", lambda _, v: Worker(echo, partition_credits=v), ["9", 1.5, 0]),
    ("worker concurrency", lambda _, v: Worker(echo, concurrency=v), [None, "keys", ["key"]]),
    ("worker name", lambda _, v: Worker(echo, name=v), [7, b"\xff", SURROGATE]),
    ("worker drain_timeout", lambda _, v: Worker(echo, drain_timeout=v), NO_SECONDS),
    ("fake partitions", lambda _, v: FakeSidecar(partitions=v), [None, 0, *NO_NUMBER]),
    ("fake move", lambda _, v: FakeSidecar().move(v), [None, 16, *NO_NUMBER]),
    ("fake move timeout", lambda _, v: FakeSidecar().move(0, v), NO_SECONDS),
    ("fake wait timeout", lambda _, v: FakeSidecar().wait_until(lambda: True, v), NO_SECONDS),
    ("fake refuse", lambda _, v: FakeSidecar().refuse(Reason.NO_WORKER, times=v), [None, math.inf]),
    ("feed name", lambda _, v: Feed(NatsStream("s"), name=v), NO_TEXT[1:]),
    ("nats servers", lambda _, v: NatsStream("s", v), [b"nats://h", 4222, Path("h"), ("h", 4222)]),
    ("kafka servers", lambda _, v: KafkaTopic("s", v), [b"h", 9092, [b"h"], [None]]),
    ("nats headers", lambda _, v: NatsStream("s").publish("k", headers=v), [{"n": 1}, 7]),
    ("kafka headers", lambda _, v: KafkaTopic("s").publish("k", headers=v), [{"n": 1}, 7]),
    ("fake epoch_of", lambda _, v: FakeSidecar().epoch_of(v), [None, 16, *NO_NUMBER]),
    ("fake partition_of", lambda _, v: FakeSidecar().partition_of(v), NO_TEXT),
    ("fake store", lambda _, v: FakeSidecar().store.value(v), NO_TEXT),
    ("run_handler payload", lambda _, v: run_handler(echo, v), NO_TEXT),
    ("run_handler headers", lambda _, v: run_handler(echo, headers=v), [{"n": 1}, 7]),
    ("run_handler handler", lambda _, v: run_handler(v), [None, "echo"]),
    ("run_handler timeout", lambda _, v: run_handler(echo, timeout=v), NO_SECONDS),
]


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    ("call", "values"), [each[1:] for each in CALLS], ids=[c[0] for c in CALLS]
)
async def test_invalid_arguments_raise_parti_s_own_error(
    client: Client, call: Call, values: list[Any]
) -> None:
    for value in values:
        with pytest.raises((TypeError, ValueError, PartiError)) as caught:
            await outcome(call, client, value)
        assert was_refused(caught.value), f"{value!r}: {caught.value!r} comes from inside"


async def test_arguments_that_release_0_1_accepted_are_still_accepted(client: Client) -> None:
    """The annotations exclude these, but released programs rely on them."""
    reply = await client.send(key="k", headers={b"h": "\xe9".encode()})  # type: ignore[dict-item]
    assert reply.payload.decode() == "\xe9"
    assert (await client.locate(partition=1, timeout=None)).partition == 1  # type: ignore[arg-type]
    assert (await client.kv.page(limit=None)).items == ()  # type: ignore[arg-type]
    assert Worker(echo, name=b"w").name == "w"  # type: ignore[arg-type]


async def test_equivalent_argument_types_are_accepted(client: Client) -> None:
    for key in (b"k", "k", bytearray(b"k"), memoryview(b"k")):
        reply = await client.send(
            key=key, payload=key, headers={"h": "!"}, timeout=timedelta(seconds=5)
        )  # type: ignore[arg-type]
        assert reply.payload == b"k!"
        await client.kv.put(key, key, timeout=Decimal(5))  # type: ignore[arg-type]
        assert (await client.kv.get(key, timeout=math.inf)) is not None  # type: ignore[arg-type]
    assert (await client.send(key="k", headers=[("h", "1")])).payload == b"1"  # type: ignore[arg-type]
    async with client.lock("l", ttl=timedelta(seconds=5)) as lock:  # type: ignore[arg-type]
        assert lock.held


async def test_one_invalid_message_of_send_many_fails_no_other(client: Client) -> None:
    messages: list[Any] = [Outgoing(key="k", payload="x"), {"key": "k"}, Outgoing(key=7)]  # type: ignore[arg-type]
    good, no_message, no_key = await client.send_many(messages)
    assert good == (b"x", 1)
    assert isinstance(no_message, NotExecuted)
    assert isinstance(no_key, NotExecuted)
    assert no_message.message == "each message must be an Outgoing, not dict"
    assert no_key.message == "the key must be bytes or str, not int"
    assert no_key.reason is Reason.INVALID_ARGUMENT


@pytest.mark.parametrize("long", [math.inf, sys.maxsize, timedelta.max])
async def test_an_infinite_timeout_does_not_expire_at_once(sidecar: FakeSidecar, long: Any) -> None:
    async with Worker(echo, sidecar.address, blocked_after=long), Client(sidecar.address) as client:
        await sidecar.wait_started()
        assert (await client.locate(partition=1, timeout=long)).partition == 1
        assert await client.items("s", timeout=long).add("a")
        assert await sidecar.move(0, long) == 2
        assert await run_handler(echo, "x", timeout=long) == b"x"


async def test_the_blocking_send_many_rejects_a_single_message(sidecar: FakeSidecar) -> None:
    with parti.SyncClient(sidecar.address) as client, pytest.raises(TypeError, match="a list of"):
        client.send_many(Outgoing(key="k"))  # type: ignore[arg-type]


async def test_a_source_that_is_not_open_names_both_causes(client: Client) -> None:
    for source in (NatsStream("s"), KafkaTopic("s"), RedisStreams("s", partitions=1)):
        with pytest.raises(ConnectionError, match=r"not connected to the broker yet.*async with"):
            await source.publish("k")
    with pytest.raises(RuntimeError, match="not open"):
        await KafkaTopic("s").send(client, "k")
