"""Handlers and callbacks in the shapes that applications give them."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

import pytest

from parti import Client, Message, Worker
from parti.testing import FakeSidecar

Eventually = Callable[[Callable[[], bool]], Awaitable[None]]


async def echo(message: Message) -> bytes:
    return message.payload


class WordlessError(Exception):
    def __str__(self) -> str:
        raise AttributeError


@pytest.mark.parametrize("error", [OSError("cannot read caf\udce9"), WordlessError()])
async def test_an_error_of_on_assigned_whose_text_cannot_be_sent_ends_no_worker(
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
