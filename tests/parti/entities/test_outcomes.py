"""The outcome that a caller gets when an answer is lost or does not come from an entity."""

from __future__ import annotations

from asyncio import ensure_future
from typing import Any

import pytest

import parti
from parti.entities.testing import Sandbox
from parti.testing import FakeSidecar
from tests.parti.entities.kinds import GATES, Log


@pytest.mark.slow_cases
@pytest.mark.parametrize("loss", ["drop_clients", "drop_worker"])
async def test_a_call_whose_answer_is_lost_is_repeated(box: Sandbox, loss: str) -> None:
    call = ensure_future(box.entity(Log, "a").add_slowly("g"))
    await GATES["g"].reached.wait()
    getattr(box.sidecar, loss)()
    GATES["g"].open.set()
    assert await call == 1
    assert await box.entity(Log, "a").read() == ["g"]


@pytest.mark.parametrize("loss", ["drop_clients", "drop_worker"])
async def test_a_refused_retry_reports_an_unknown_outcome(box: Sandbox, loss: str) -> None:
    call = ensure_future(box.entity(Log, "a").add_slowly("g"))
    await GATES["g"].reached.wait()
    del box.worker._calls.kinds["Log"]  # imitates a worker with older code
    getattr(box.sidecar, loss)()
    GATES["g"].open.set()
    with pytest.raises(parti.UnknownOutcome, match="has no kind"):
        await call


async def test_closing_the_client_makes_a_running_call_unknown(box: Sandbox) -> None:
    async with parti.Client(box.sidecar.address) as client:
        call = ensure_future(client.entity(Log, "a").add_slowly("g"))
        await GATES["g"].reached.wait()
    GATES["g"].open.set()
    with pytest.raises(parti.UnknownOutcome):
        await call


@pytest.mark.parametrize("reply", [b"", b"done", b"{}", b'{"ok": true}', b"\x81", None])
async def test_the_reply_of_an_ordinary_worker_is_explained(reply: bytes | None) -> None:
    async def handle(message: Any) -> Any:
        return message.payload if reply is None else reply

    async with (
        FakeSidecar(partitions=1) as sidecar,
        parti.Worker(handle, sidecar.address),
        parti.Client(sidecar.address) as client,
    ):
        with pytest.raises(parti.PartiError, match="EntityWorker") as raised:
            await client.entity(Log, "a").add()
    assert raised.value.executed is parti.Executed.YES
