"""Handlers and callbacks in the shapes that applications give them."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor

import pytest

from parti import Client, Message, Worker
from parti._serving.handler import run_in_thread
from parti.testing import FakeSidecar

Eventually = Callable[[Callable[[], bool]], Awaitable[None]]


async def echo(message: Message) -> bytes:
    return message.payload


class WordlessError(Exception):
    def __str__(self) -> str:
        raise AttributeError


@pytest.mark.parametrize("error", [OSError("cannot read caf\udce9"), WordlessError()])
async def test_an_on_assigned_error_with_unencodable_text_does_not_stop_the_worker(
    sidecar: FakeSidecar, eventually: Eventually, error: Exception, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("CRITICAL", "parti.worker")  # a test report cannot hold that text either

    async def load(partition: int, epoch: int) -> None:
        if (partition, epoch) == (0, 1):
            raise error

    async with (
        Worker(echo, sidecar.address, on_assigned=load) as worker,
        Client(sidecar.address) as client,
    ):
        await eventually(lambda: worker.counts.callback_failures == 1)
        await client.send(partition=1)


async def test_a_lambda_around_an_async_function_is_awaited(sidecar: FakeSidecar) -> None:
    ran: list[str] = []

    async def note(what: str) -> None:
        ran.append(what)

    worker = Worker(
        lambda message: echo(message),  # noqa: PLW0108
        sidecar.address,
        on_assigned=lambda _partition, _epoch: note("load"),
        on_revoked=lambda _partition, _epoch: note("save"),
    )
    async with worker, Client(sidecar.address) as client:
        await sidecar.wait_started()
        assert ran == ["load"] * sidecar.partitions
        assert (await client.send(key="k", payload="x")).payload == b"x"
    assert ran.count("save") == sidecar.partitions


async def test_a_wrapped_callback_does_not_begin_after_it_was_cut_off() -> None:
    begun, go = threading.Event(), threading.Event()

    def wrapper() -> Awaitable[None]:
        begun.set()
        go.wait(10)
        return asyncio.sleep(0)

    with ThreadPoolExecutor(1) as threads:
        call = asyncio.create_task(run_in_thread(threads, wrapper, cancellable=False))
        await asyncio.to_thread(begun.wait, 10)
        call.cancel()
        go.set()
        await asyncio.wait({call})
    assert call.cancelled()


@pytest.mark.parametrize("shape", ["function", "partial(function)", "Cache()", "Cache().__call__"])
async def test_on_assigned_may_name_types_that_only_type_checkers_import(
    sidecar: FakeSidecar, shape: str
) -> None:
    source = """
from functools import partial

def function(partition: int, epoch: int, lineage: Lineage) -> typed.Nothing:
    seen[partition] = lineage.partitions

class Cache:
    async def __call__(self, partition: int, epoch: int, lineage: Lineage | None) -> None:
        function(partition, epoch, lineage)
"""
    seen: dict[int, int] = {}
    names = {"seen": seen}
    # This file's `from __future__` import would turn the annotations into texts.
    exec(compile(source, "<application>", "exec", dont_inherit=True), names)
    async with Worker(echo, sidecar.address, on_assigned=eval(shape, names)):
        await sidecar.wait_started()
    assert seen == dict.fromkeys(range(sidecar.partitions), sidecar.partitions)
