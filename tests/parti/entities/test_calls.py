"""Turns and shared calls, their errors and limits, and calls without the SDK."""

from __future__ import annotations

import asyncio
import json
from asyncio import ensure_future, gather
from datetime import datetime
from typing import Any

import pytest

import parti
from parti.entities import _limits as limits
from parti.entities.stores import Fence
from parti.entities.testing import Sandbox
from parti.testing import FakeSidecar
from parti_common.net.backoff import Schedule
from tests.parti.entities.kinds import GATES, FullError, Log
from tests.parti.entities.shared_calls import *  # noqa: F403 - tests
from tests.parti.entities.tapped import Tapped
from tests.support.waiting import until

MISTAKES: dict[str, Any] = {
    "cannot wait for Log.read: use self.tell": lambda me: me.entity(Log, "b").read(),
    "Clumsy.cuont is not a field": lambda me: setattr(me, "cuont", 1),
    "state of Clumsy is not as annotated": lambda me: setattr(me, "text", 1),
    "state has 1048": lambda me: setattr(me, "text", "x" * (1 << 20)),
    "largest field is 'text'": lambda me: setattr(me, "text", "x" * (1 << 20)),
    "result of Clumsy.do is not as annotated": lambda me: 5,
    "answer has 1048": lambda me: "x" * (1 << 20),
    "type object cannot be sent": lambda me: object(),
    "argument line of Log.add is wrong": lambda me: me.tell(Log.add, "b", 5),
    "Log.read is shared": lambda me: me.tell(Log.read, "b"),
    "character NUL": lambda me: me.tell(Log.add, "\0"),
    "of a turn exceed": lambda me: [me.tell(Log.add, "b", "x" * 10**6) for _ in range(17)],
    "by its class": lambda me: me.remind(me.do, "", after=1),
    "method of Clumsy, not of Log": lambda me: me.remind(Log.add, after=1),
    "needs `after`": lambda me: me.remind(Clumsy.do, ""),
    "time zone": lambda me: me.remind(Clumsy.do, "", at=datetime(2030, 1, 1)),  # noqa: DTZ001
    "at least a millisecond": lambda me: me.remind(Clumsy.do, "", every=0),
    "1,000 years": lambda me: me.remind(Clumsy.do, "", after=float("inf")),
    "1 to 512 bytes": lambda me: me.remind(Clumsy.do, "", after=1, name="x" * 513),
    "ran longer than 0.01 s": lambda me: asyncio.Event().wait(),
}


class Clumsy(parti.Entity):
    text: str = ""

    async def do(self, mistake: str) -> str | None:
        self.text += "x"
        result = MISTAKES[mistake](self) if mistake else self.text
        return await result if asyncio.iscoroutine(result) else result

    @parti.shared
    async def do_shared(self, mistake: str) -> None:
        await self.do(mistake)

    @parti.shared
    async def circle(self) -> None:
        await self.entity(Clumsy, self.key).circle()


@pytest.mark.slow_cases
@pytest.mark.parametrize("mistake", MISTAKES)
async def test_a_misuse_fails_the_turn_with_its_cause_and_changes_nothing(mistake: str) -> None:
    async with Sandbox(Clumsy, turn_timeout=0.01) as box:
        with pytest.raises(parti.HandlerFailed, match=mistake):
            await box.entity(Clumsy, "a").do(mistake)
        assert await box.entity(Clumsy, "a").do("") == "x"


async def test_a_shared_method_cannot_write_or_call_in_a_cycle() -> None:
    async with Sandbox(Clumsy) as box:
        clumsy = box.entity(Clumsy, "a")
        with pytest.raises(parti.HandlerFailed, match="is shared and changed the state"):
            await clumsy.do_shared("")
        with pytest.raises(parti.HandlerFailed, match="only a turn can use tell"):
            await clumsy.do_shared("character NUL")
        with pytest.raises(parti.HandlerFailed, match="in a circle"):
            await clumsy.circle()
        assert await clumsy.do("") == "x"


async def test_a_declared_error_is_an_answer_and_no_error_has_an_effect(box: Sandbox) -> None:
    named = box.entity(Log, "a", call_id="1")
    for _ in range(2):
        with pytest.raises(FullError, match="room for 1") as raised:
            await named.fail(declared=True)
        assert raised.value.room == 1
        await box.entity(Log, "a").add()
    with pytest.raises(parti.HandlerFailed, match="a bug"):
        await box.entity(Log, "a").fail(declared=False)
    await box.advance(10)
    assert await named.read() == ["x", "x"]


@pytest.mark.slow
async def test_call_chains_finish_when_they_outnumber_the_credits(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(limits, "PLACES", 8)
    monkeypatch.setattr(limits, "CREDITS", 64)
    monkeypatch.setattr("parti_common.entities.attempts.PAUSES", Schedule(20, 100))
    async with Sandbox(Log) as box:
        log = box.entity(Log, "a", timeout=100)
        await log.add()
        counts = await gather(*(log.chain(["b", "a", "a"]) for _ in range(100)))
        assert counts == [1] * 100
        assert box.worker.entity_counts.busy


async def test_a_chain_interrupted_by_a_move_is_retried(
    box: Sandbox,
) -> None:
    chain = ensure_future(box.entity(Log, "a").chain(["a"], "g"))
    await GATES["g"].reached.wait()
    await box.move("a")
    await box.entity(Log, "a").add()
    GATES["g"].open.set()
    assert await chain == 1


async def test_a_call_is_not_executed_if_the_store_stays_unavailable(
    box: Sandbox, store: Tapped, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "GIVE_BACK_S", 60)
    store.away = True
    with pytest.raises(parti.NotExecuted, match="the database is away"):
        await box.entity(Log, "a").add()


async def test_a_worker_logs_that_the_database_belongs_to_another_cluster(
    store: Tapped, sidecar: FakeSidecar, caplog: pytest.LogCaptureFixture
) -> None:
    await store.take("other", [Fence(8, 0, 1, 1)])
    async with parti.EntityWorker(Log, store=store, address=sidecar.address) as worker:
        await until(lambda: worker.counts.callback_failures == 8)
    assert "belongs to cluster other" in caplog.text
    assert "adopt STORE fake" in caplog.text


@pytest.mark.slow_cases
@pytest.mark.parametrize("limit", ["CALLS_PER_ENTITY_MAX", "RECEIPTS_BYTES_MAX"])
async def test_the_caller_retries_while_a_limit_is_exceeded(box: Sandbox, limit: str) -> None:
    await box.entity(Log, "a").add()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(limits, limit, 0)
        call = ensure_future(box.entity(Log, "a").add())
        await until(lambda: box.worker.entity_counts.busy)
    assert await call == 2


async def test_json_in_any_encoding_shares_ids_with_the_sdk(box: Sandbox) -> None:
    await box.entity(Log, "a", call_id="é").add()
    for encoding in ("utf-8", "utf-8-sig", "utf-16"):
        payload = '\r\n{"call": "Log.add", "args": ["é"], "id": "é"}\r\n'.encode(encoding)
        assert (await box.client.send(key="a", payload=payload)).payload == b'{"ok":1}'
    reply = await box.client.send(key="a", payload='{"call":"Log.fail","kwargs":{"declared":true}}')
    assert json.loads(reply.payload)["error"] == ["FullError", ["room for 2"]]


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    ("payload", "cause"),
    [
        ("", "truncated"),
        ("[]", "Expected `object`"),
        ('{"call": "log.add"}', "no kind 'log', only Log, diary"),
        ('{"call": "Log.delete_state"}', "no method"),
        ('{"call": "Log.add", "ID": "1"}', "not 'ID'"),
        ('{"call": "Log.add", "args": [1]}', "Expected `str`"),
        ('{"call": "Log.add", "args": ["a", "b"]}', "too many"),
        ('{"call": "Log.add", "until_ms": 1}', "long past"),
    ],
)
async def test_a_bad_call_is_refused_with_its_cause(box: Sandbox, payload: str, cause: str) -> None:
    assert cause in json.loads((await box.client.send(key="a", payload=payload)).payload)["refused"]


async def test_the_proxy_rejects_fields_invalid_keys_and_unserved_kinds(box: Sandbox) -> None:
    with pytest.raises(AttributeError, match="fields stay at its owner"):
        _ = box.entity(Log, "a").lines
    with pytest.raises(TypeError, match="must be str, not int"):
        box.entity(Log, 42)
    with pytest.raises(parti.NotExecuted, match="no kind 'Clumsy'"):
        await box.entity(Clumsy, "a").do("")


async def test_the_blocking_client_calls_entities(box: Sandbox) -> None:
    def call() -> int:
        with parti.SyncClient(box.sidecar.address) as client:
            return int(client.entity(Log, "a").add(line="x"))

    assert await asyncio.to_thread(call) == 1
