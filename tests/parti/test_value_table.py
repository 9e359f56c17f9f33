"""Subclasses and NumPy's scalars work like built-in values, and a bad value fails only its call.

The reference for each row of `value_rows.py` is its own result for the built-in value.
"""

import asyncio
from contextlib import asynccontextmanager
from enum import Enum

import numpy as np
import pytest

import parti
from parti import Client, EntityWorker, HandlerFailed, NotExecuted, Worker
from parti.entities.stores.sqlite import MemoryStore
from parti.testing import FakeSidecar, run_handler
from tests.parti import real_sidecar
from tests.parti.value_rows import (
    DATA,
    ENTITY_ROWS,
    ENTITY_VALUE_ROWS,
    OPTION_ROWS,
    ROWS,
    Box,
    Rig,
    Unprintable,
    fresh,
    raising,
    sent,
    turn,
)

pytestmark = pytest.mark.slow_cases

OWN_ERRORS = (TypeError, ValueError, OverflowError, NotExecuted, HandlerFailed)
NUMPY = {
    bytes: [np.bytes_],
    str: [np.str_],
    int: [np.int64, np.uint8],
    float: [np.float64, np.float32],
}


def subclassed(value):
    """Return the value as a plain subclass, and as each of NumPy's types."""
    base = type(value)
    return [cls(value) for cls in (type("Plain", (base,), {}), *NUMPY[base])]


def alike(value):
    """Also return it as an enum, and as a subclass that has an attribute and hides its value."""
    hidden = dict.fromkeys(("__str__", "__repr__", "__format__"), lambda *_: "***")
    secret = type("Secret", (type(value),), hidden)(value)
    secret.origin = "vault"
    return [*subclassed(value), secret, Enum("Choice", {"ONE": value}, type=type(value)).ONE]


def unencodable():
    released = memoryview(b"k")
    released.release()
    return ["\ud83d", np.str_("\ud83d"), released, object(), 1 << 2_000, np.array([[1j, 2j]])]


@pytest.fixture(params=["real", "fake"])
async def rig(request, monkeypatch, tmp_path):
    is_real = request.param == "real"
    settings = {"partitions": 4, "lease_ttl_ms": 10_000}
    started = real_sidecar.sidecar(monkeypatch, **settings) if is_real else None
    async with started or FakeSidecar(partitions=4) as sidecar, Client(sidecar.address) as client:
        yield Rig(client, f"sqlite:///{tmp_path}/entities.db")


@asynccontextmanager
async def serving(rig, *, entities=False):
    """Run a worker, and yield a function that uses a value while other calls are in flight."""
    client = rig.client

    async def other_call():
        key = fresh()
        if entities:
            assert await turn(rig, lambda _: key, key) == key
        else:
            assert await sent(rig, key=rig.key_for(lambda: key)) == key.encode()

    async def beside_others(use, value):
        work = (other_call(), use(rig, value), other_call(), client.kv.put("other", "v"))
        first, outcome, *rest = await asyncio.gather(*work, return_exceptions=True)
        assert not [x for x in (first, *rest) if isinstance(x, BaseException)], type(value)
        return outcome

    if entities:
        rig.worker = EntityWorker(Box, store=MemoryStore(), address=client.address)
    else:
        rig.worker = Worker(rig.handle, client.address)
    async with rig.worker:
        await other_call()
        yield beside_others
        await other_call()
        assert (client.counts.connects, rig.worker.counts.attaches) == (1, 1)


@pytest.mark.parametrize("name", [*ROWS, *ENTITY_ROWS, *ENTITY_VALUE_ROWS])
async def test_a_value_works_like_its_base_or_fails_only_its_own_call(rig, name):
    samples, use = (ROWS | ENTITY_ROWS | ENTITY_VALUE_ROWS)[name]
    variants = subclassed if name in ENTITY_VALUE_ROWS else alike
    async with serving(rig, entities=name not in ROWS) as beside_others:
        for sample in samples:
            expected = await use(rig, sample)
            for value in variants(sample):
                assert repr(await beside_others(use, value)) == repr(expected), type(value)
        for value in unencodable():
            outcome = await beside_others(use, value)
            is_limit = name == "send_many limit" and type(value) is int  # it has no maximum
            assert is_limit or isinstance(outcome, OWN_ERRORS), (type(value), outcome)


@pytest.mark.parametrize("name", OPTION_ROWS)
async def test_an_option_of_a_worker_works_like_its_base_or_is_rejected(rig, name):
    samples, use = OPTION_ROWS[name]
    for sample in samples:
        expected = await use(rig, sample)
        for value in alike(sample):
            assert repr(await use(rig, value)) == repr(expected), type(value)
    for value in ("\ud83d", object()):
        with pytest.raises((TypeError, ValueError)):
            await use(rig, value)


@pytest.mark.parametrize("entities", [False, True])
async def test_an_error_that_cannot_be_encoded_fails_only_its_own_call(rig, entities):
    def use(rig, value):
        fail = raising(value)
        return turn(rig, lambda _: fail()) if entities else sent(rig, key=rig.key_for(fail))

    async with serving(rig, entities=entities) as beside_others:
        for value in (*unencodable(), Unprintable()):
            outcome = await beside_others(use, value)
            assert isinstance(outcome, HandlerFailed)
            assert "LookupError" in outcome.message


async def test_an_entitys_own_error_that_cannot_be_encoded_fails_only_its_own_call(rig):
    def use(rig, value):
        def fail(_):
            raise parti.EntityError(value)

        return turn(rig, fail)

    async with serving(rig, entities=True) as beside_others:
        for value in (*unencodable(), Unprintable()):
            assert isinstance(await beside_others(use, value), HandlerFailed | parti.EntityError)


async def test_memory_works_like_its_base_or_is_dropped(sidecar):
    leaving, arrived = None, None

    def on_assigned(partition, epoch, memory):
        nonlocal arrived
        arrived = memory

    options = {"on_assigned": on_assigned, "on_revoked": lambda *_: leaving, "memory_format": "m"}
    async with Worker(lambda _: None, sidecar.address, **options) as worker:
        await sidecar.wait_started()
        cases = [(x, y) for y in (b"k", "k") for x in alike(y)]
        for leaving, base in (*cases, *((x, None) for x in unencodable())):  # noqa: B007
            await sidecar.move(0)
            assert repr(arrived) == repr(base and b"k")
        leaving = None
        assert worker.counts.attaches == 1


@pytest.mark.parametrize("sample", DATA)
async def test_run_handler_passes_the_same_values_as_a_worker(sample):
    def handle(message):
        seen.append(repr((message.key, message.payload, message.headers)))
        return value

    seen, data = [], sample if type(sample) is bytes else sample.encode()
    for value, text in zip(alike(sample), alike("h"), strict=True):
        reply = await run_handler(handle, value, key=value, headers={text: text, b"b": b"v"})
        assert (type(reply), reply) == (bytes, data)
        assert seen.pop() == repr((data, data, {"h": "h", "b": "v"}))
