"""What a method learns about its call: the turn's id and the headers."""

from __future__ import annotations

from asyncio import ensure_future
from collections.abc import AsyncIterator
from datetime import UTC, datetime

import pytest
from opentelemetry.sdk.trace import TracerProvider

import parti
from parti.entities.testing import Sandbox
from tests.parti.entities.kinds import GATES
from tests.parti.entities.tapped import Tapped

SEEN: list[tuple[str, dict[str, str]]] = []
PARENT = f"00-{'1' * 32}-{'2' * 16}-01"


class Payer(parti.Entity):
    async def pay(self, failures: int = 0, gate: str = "") -> str:
        SEEN.append((self.turn_id, dict(self.headers)))
        if len(SEEN) <= failures:
            raise ConnectionError("the bank is away")
        if gate and len(SEEN) == 1:
            await GATES[gate].pass_through()
        return self.turn_id

    async def refund(self) -> str:
        return self.turn_id

    async def later(self, how: str, failures: int = 0) -> None:
        if how == "tell":
            self.tell(Payer.pay, "other", failures)
        elif how == "every":
            self.remind(Payer.pay, failures, every=100)
        else:
            self.remind(Payer.pay, failures, at=datetime(2020, 1, 1, tzinfo=UTC))

    async def tokens(self) -> AsyncIterator[dict[str, str]]:
        yield dict(self.headers)

    @parti.shared
    async def seen(self) -> dict[str, str]:
        return dict(self.headers)

    @parti.shared
    async def follow(self) -> AsyncIterator[dict[str, str]]:
        yield dict(self.headers)

    @parti.shared
    async def no_turn(self) -> str:
        return self.turn_id


@pytest.fixture
async def box(store: Tapped) -> AsyncIterator[Sandbox]:
    SEEN.clear()
    GATES.clear()
    async with Sandbox(Payer, store=store, drain_timeout=0.1) as sandbox:
        yield sandbox


def ids() -> list[str]:
    return [turn_id for turn_id, _ in SEEN]


async def test_a_turn_id_is_the_same_in_each_attempt_of_a_call_and_differs_otherwise(
    box: Sandbox,
) -> None:
    payer = box.entity(Payer, "a", call_id="order-7")
    with pytest.raises(parti.HandlerFailed):
        await payer.pay(1)
    await box.restart()
    first = await payer.pay(1)
    assert ids() == [first, first]
    others = [payer.refund(), box.entity(Payer, "b", call_id="order-7").pay()]
    others += [box.entity(Payer, "a").pay(), box.entity(Payer, "a").pay()]
    assert len({first, *[await one for one in others]}) == 5


async def test_a_turn_that_is_cut_off_keeps_its_id_at_the_next_owner(box: Sandbox) -> None:
    call = ensure_future(box.entity(Payer, "a").pay(gate="g"))
    await GATES["g"].reached.wait()
    await box.restart()
    assert [await call] * 2 == ids()


async def test_calls_without_an_id_get_different_turn_ids(box: Sandbox) -> None:
    for _ in range(2):
        await box.client.send(key="a", payload='{"call": "Payer.pay"}')
    assert len({*ids()}) == 2


@pytest.mark.slow_cases
@pytest.mark.parametrize("how", ["tell", "every", "at"])
async def test_a_retried_reminder_or_tell_keeps_its_id_and_the_next_gets_another(
    box: Sandbox, how: str
) -> None:
    await box.entity(Payer, "a").later(how, 1)
    await box.advance(100 if how == "every" else 0)
    await box.restart(after=1)
    await box.advance()
    if how != "every":
        await box.entity(Payer, "a").later(how)
    await box.advance(100)
    first, retry, following = ids()
    assert first == retry != following


@pytest.mark.slow
async def test_every_kind_of_method_sees_the_headers_of_its_call(box: Sandbox) -> None:
    headers = {"tenant": "käse"}
    payer = box.entity(Payer, "a", headers=headers)
    await payer.pay()
    assert SEEN[0][1] == await payer.seen() == headers
    assert [x async for x in payer.tokens()] == [x async for x in payer.follow()] == [headers]
    routed = {**headers, "parti-entity-route": "1"}
    assert await box.entity(Payer, "a", headers=routed).seen() == headers
    with pytest.raises(parti.HandlerFailed, match="only a turn can use turn_id"):
        await payer.no_turn()


async def test_a_tell_saves_only_trace_headers_and_a_reminder_none(box: Sandbox) -> None:
    payer = box.entity(Payer, "a", headers={"Traceparent": PARENT, "authorization": "secret"})
    for how in ("tell", "at"):
        await payer.later(how)
        await box.advance()
    assert [headers for _, headers in SEEN] == [{"traceparent": PARENT}, {}]


async def test_classes_that_had_such_names_before_keep_them() -> None:
    class Mixin:
        turn_id: int = 0

    class Mail(parti.Entity, Mixin):
        headers: list[str] = []

        async def add(self) -> tuple[int, list[str]]:
            self.turn_id += 1
            self.headers = [*self.headers, "x"]
            return self.turn_id, self.headers

    async with Sandbox(Mail) as box:
        await box.entity(Mail, "a").add()
        assert await box.entity(Mail, "a").add() == (2, ["x", "x"])


class Renewer(parti.Entity):
    async def renew(self) -> str:
        with TracerProvider().get_tracer("shop").start_as_current_span("renew") as span:
            self.tell(Payer.pay, "other")
            context = span.get_span_context()
            return f"{context.trace_id:032x}-{context.span_id:016x}"

    async def divide(self) -> float:
        return 1 / 0

    @parti.shared
    async def follow(self) -> AsyncIterator[float]:
        yield 1 / 0


@pytest.mark.parametrize("headers", [{}, {"traceparent": PARENT, "baggage": "tenant=a"}])
async def test_a_tell_carries_the_current_span(headers: dict[str, str]) -> None:
    SEEN.clear()
    async with Sandbox(Renewer, Payer) as box:
        span = await box.entity(Renewer, "a", headers=headers).renew()
        await box.advance()
    ((_, seen),) = SEEN
    assert span in seen["traceparent"]
    assert seen.get("baggage") == headers.get("baggage")


@pytest.mark.parametrize("method", ["divide", "follow"])
async def test_only_the_log_of_a_failed_call_names_its_key(method: str, caplog) -> None:
    async with Sandbox(Renewer) as box:
        call = getattr(box.entity(Renewer, "customer\n17"), method)()
        with pytest.raises(parti.HandlerFailed) as failed:
            await (anext(call) if method == "follow" else call)
    assert rf"'customer\n17', Renewer.{method}" in caplog.text
    assert "customer" not in str(failed.value)
