"""Generators that pass on the tokens of the real anyio, pydantic-ai and langchain-core."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing

import pytest

import parti
from parti.entities import Cancelled
from parti.entities._model.constraints import Constraints
from parti.entities._model.values.annotations import spelled
from parti.entities.testing import Sandbox
from tests.parti.streaming_helpers import serving
from tests.support.waiting import until

pytestmark = pytest.mark.external

WORDS = ["w" * 9_000] * 40  # far more than a stream's window
TEXT = " ".join(WORDS)


async def from_anyio() -> AsyncIterator[str]:
    import anyio  # noqa: PLC0415 - only these tests need the libraries

    async def produce() -> None:
        async with sending:
            for number, word in enumerate(WORDS):
                await sending.send(f" {word}" if number else word)

    sending, receiving = anyio.create_memory_object_stream[str]()
    with sending, receiving:
        async with anyio.create_task_group() as group:
            group.start_soon(produce)
            async for token in receiving:
                yield token


async def from_pydantic_ai() -> AsyncIterator[str]:
    from pydantic_ai import Agent  # noqa: PLC0415
    from pydantic_ai.models.test import TestModel  # noqa: PLC0415

    async with Agent(TestModel(custom_output_text=TEXT)).run_stream("why?") as run:
        async for token in run.stream_text(delta=True, debounce_by=None):
            yield token


async def from_langchain() -> AsyncIterator[str]:
    from langchain_core.language_models import GenericFakeChatModel  # noqa: PLC0415
    from langchain_core.output_parsers import StrOutputParser  # noqa: PLC0415

    chain = GenericFakeChatModel(messages=iter([TEXT])) | StrOutputParser()
    async for token in chain.astream("why?"):
        yield token


MODELS = {"anyio": from_anyio, "pydantic-ai": from_pydantic_ai, "langchain": from_langchain}


async def let_cancel_scopes_strike() -> None:
    """Run loop iterations: anyio repeats the cancellation of an abandoned scope in each one."""
    for _ in range(50):
        await asyncio.sleep(0)


class Chat(parti.Entity):
    replies: list[str] = []

    async def keep(self, tokens: list[str], _model: str, _pause: bool) -> None:  # noqa: FBT001
        await let_cancel_scopes_strike()
        self.replies.append("".join(tokens))

    @parti.resumable(on_cancel=keep)
    async def ask(self, model: str, pause: bool) -> AsyncIterator[str]:  # noqa: FBT001
        tokens = []
        async for token in MODELS[model]():
            tokens.append(token)
            yield token
            if pause:
                await asyncio.Event().wait()
        self.replies.append("".join(tokens))

    async def first_token(self, model: str) -> int:
        async for token in MODELS[model]():
            self.replies.append(token)
            break
        return len(self.replies)

    @parti.shared
    async def read(self) -> list[str]:
        return self.replies


@pytest.fixture(params=MODELS)
def model(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> str:
    monkeypatch.setenv("LANGSMITH_TRACING", "false")
    return request.param


async def test_a_reader_that_leaves_a_model_s_tokens_disturbs_no_other_message(model: str) -> None:
    produced, has_ended = [], asyncio.Event()

    async def handle(message: parti.Message) -> AsyncIterator[str]:
        if message.payload == b"ping":
            await has_ended.wait()
            await let_cancel_scopes_strike()
            yield "pong"
            return
        try:
            async for token in MODELS[model]():
                produced.append(len(token))
                yield token
        finally:
            has_ended.set()

    async with serving("fake", handle) as setup:
        async with setup.client.stream(key="k"):
            await until(lambda: sum(produced) > 72_000)  # the generator waits at its `yield`
            pings = asyncio.gather(*(setup.client.send(key="k", payload="ping") for _ in range(5)))
        assert [reply.payload for reply in await pings] == [b"pong"] * 5
        assert (await setup.client.send(key="k")).payload.decode() == TEXT


async def test_a_model_s_reply_is_resumed_and_a_stopped_one_is_kept(model: str) -> None:
    async with Sandbox(Chat) as box:
        chat = box.entity(Chat, "k", call_id="1", timeout=90)
        async with aclosing(parti.events(chat.ask(model, pause=False))) as events:
            first = await anext(events)
        rest = parti.events(chat.ask(model, pause=False), after=first.id)
        assert first.value + "".join([event.value async for event in rest]) == TEXT
        stopped = box.entity(Chat, "k", call_id="2").ask(model, pause=True)
        token = await anext(stopped)
        assert await box.client.cancel(Chat.ask, "k", "2")
        with pytest.raises(Cancelled):
            await anext(stopped)
        assert await chat.read() == [TEXT, token]


async def test_a_plain_turn_that_abandons_a_model_is_saved_once_and_answered(model: str) -> None:
    async with Sandbox(Chat, awake_max=0) as box:
        chat = box.entity(Chat, "k", timeout=90)
        assert [await chat.first_token(model) for _ in range(3)] == [1, 2, 3]


async def test_the_messages_of_pydantic_ai_satisfy_their_own_constraints():
    from pydantic_ai import Agent, BinaryContent, ModelMessage  # noqa: PLC0415
    from pydantic_ai.models.test import TestModel  # noqa: PLC0415

    def weather(city: str) -> dict[str, int]:
        return {city: 20}

    agent = Agent(TestModel(), instructions="Be brief.", tools=[weather])
    run = await agent.run(["why?", BinaryContent(b"image", media_type="image/png")])
    constraints = Constraints("it", spelled(list[ModelMessage]).plain, None)
    assert constraints
    assert not constraints.problems
    constraints.check(run.all_messages())
