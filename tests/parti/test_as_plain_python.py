"""Programs cannot tell compiled wheels from plain ones. Most of this bites in `make test-compiled`.

Compiled code checks annotations at run time, and its classes and coroutines are not Python's own.
"""

import asyncio
import copy
import dataclasses
import inspect
import math
import pickle
import weakref
from collections.abc import AsyncIterator
from enum import IntEnum, StrEnum
from fractions import Fraction
from types import MappingProxyType
from typing import Any
from unittest import mock

import pytest

import parti
import parti.testing
from parti import Client, Message, Outgoing, Worker, kv
from parti.testing import FakeSidecar
from tests.compiled import MODULES


class Word(StrEnum):
    K = "k"


class Count(IntEnum):
    ONE = 1


class Blob(bytes):
    pass


class One:
    """An integer type that is not an `int`, like NumPy's."""

    def __index__(self) -> int:
        return 1


TEXTS: list[Any] = [Word.K, Blob(b"k"), bytearray(b"k"), memoryview(b"k")]


async def answer(message: Message) -> Any:
    return TEXTS[int(message.headers.get("k", "0"))]


@pytest.fixture
async def client() -> AsyncIterator[Any]:
    async with FakeSidecar() as sidecar, Worker(answer, sidecar.address):
        await sidecar.wait_started()
        async with Client(sidecar.address) as opened:
            yield opened


@pytest.mark.parametrize("module", [parti, kv, parti.testing])
def test_nothing_public_is_compiled(module: Any) -> None:
    homes = {getattr(getattr(module, name), "__module__", "") for name in module.__all__}
    assert homes.isdisjoint(MODULES)


async def test_text_and_bytes_may_be_of_any_kind(client: Any) -> None:
    for number, text in enumerate(TEXTS):
        headers = MappingProxyType({Word.K: str(number), "other": Word.K})
        assert (await client.send(key=text, payload=text, headers=headers)).payload == b"k"
        assert await client.send_many([Outgoing(key=text, payload=text)]) == [(b"k", 1)]
        await client.kv.put(text, text)
        assert (await client.kv.get(text)).value == b"k"
        async with client.lock(text, value=text, ttl=30) as lock:
            assert lock.held


@pytest.mark.parametrize("one", [True, Count.ONE, One()])
async def test_numbers_may_be_of_any_kind(client: Any, one: Any) -> None:
    assert await client.kv.put("k", "old", timeout=30) == 1
    await client.kv.cas("k", "new", expect=one, timeout=Fraction(30))
    assert (await client.kv.get("k")).value == b"new"
    assert (await client.send(partition=one, idempotent=one, timeout=30)).payload == b"k"


@pytest.mark.parametrize("size", [1e6, math.inf])
async def test_the_size_of_a_fake_store_may_be_a_float(size: Any) -> None:
    async with FakeSidecar(store_bytes_max=size) as sidecar, Client(sidecar.address) as client:
        assert await client.kv.put("k", "v") == 1


async def test_all_tasks_run_ordinary_coroutines(client: Any) -> None:
    """Task factories, monitors and shutdown hooks read `__qualname__` and `cr_frame` of each."""
    await client.send(key="k")
    await client.kv.put("k", "v")
    tasks = [task for task in asyncio.all_tasks() if task.get_name().startswith("parti")]
    assert tasks
    assert not [task.get_name() for task in tasks if not inspect.iscoroutine(task.get_coro())]


async def test_clients_are_subclassed_and_mocked(client: Any) -> None:
    class Own(Client):
        pass

    async with Own(client.address) as own:
        assert weakref.ref(own)() is own
        with mock.patch.object(Client, "send", autospec=True) as send:
            await own.send(key="k")
        send.assert_awaited_once_with(own, key="k")
        assert (await own.send(key="k")).payload == b"k"


async def test_results_are_pickled_and_copied(client: Any) -> None:
    await client.kv.put("k", "v")
    for result in (await client.send(key="k"), await client.kv.get("k"), client.counts):
        assert pickle.loads(pickle.dumps(result)) == copy.deepcopy(result) == result


async def test_values_that_pass_through_the_workers_dispatch_keep_their_behaviour() -> None:
    lineages, messages = [], []

    async def on_assigned(_partition: int, _epoch: int, lineage: Any) -> None:
        lineages.append(lineage)

    async def keep(message: Message) -> None:
        messages.append(message)

    async with (
        FakeSidecar(partitions=1) as sidecar,
        Worker(keep, sidecar.address, on_assigned=on_assigned),
        Client(sidecar.address) as client,
    ):
        reply = await client.send(key="k", payload="a")
    for frozen, field in ((lineages[0], "partition"), (reply, "epoch")):
        with pytest.raises(AttributeError):
            setattr(frozen, field, 7)
    (message,) = messages
    assert type(message) is Message
    assert pickle.loads(pickle.dumps(message)) == copy.deepcopy(message) == message
    assert dataclasses.replace(message, payload=b"b").key == b"k"
