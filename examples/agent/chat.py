"""A chat with a language model: its history is a log, and its answers survive a reconnect."""

import asyncio
import os
from collections.abc import AsyncGenerator, AsyncIterator

from pydantic_ai import Agent, ModelMessage, ModelRequest, ModelResponse, TextPart, UserPromptPart
from pydantic_ai.models.test import TestModel

import parti

MODEL = os.environ.get("MODEL")  # "provider:name", as pydantic-ai writes it; default: a test model
agent = Agent()


class Chat(parti.Entity):
    # An entry is a question with its whole answer, so no tool call is separated from its result.
    exchanges: parti.Log[list[ModelMessage]]
    question: str = ""  # the question that has no answer yet

    async def ask(self, position: int, question: str) -> None:
        if position == self.exchanges.end and not self.question:  # otherwise another tab was first
            self.question = question

    async def keep(self, tokens: list[str], position: int) -> None:
        if position == self.exchanges.end and self.question:
            answer = ModelResponse([TextPart("".join(tokens) + "(stopped)")])
            self.exchanges.append([ModelRequest.user_text_prompt(self.question), answer])
            self.question = ""

    @parti.resumable(on_cancel=keep)
    async def answer(self, position: int) -> AsyncIterator[str]:
        if position != self.exchanges.end or not self.question:
            raise parti.EntityError(f"no question waits at position {position}")
        history = [message for one in await self.exchanges.read(-20) for message in one]
        text = f"I am a test model with {len(history)} earlier messages. You asked: {self.question}"
        model = MODEL or TestModel(custom_output_text=text)
        print("the model is called", flush=True)
        async with agent.run_stream(self.question, model=model, message_history=history) as run:
            async for token in run.stream_text(delta=True, debounce_by=None):
                yield token
                await asyncio.sleep(0 if MODEL else 0.2)  # the test model answers at once
        self.exchanges.append(run.new_messages())
        self.question = ""

    @parti.shared(fan_out=True)
    async def follow(self) -> AsyncGenerator[tuple[int, str]]:
        async for _ in self.changes():
            yield self.exchanges.end, self.question

    @parti.shared
    async def page(self, start: int) -> list[list[str]]:
        return [
            [
                str(x.content)
                for m in one
                for x in m.parts
                if isinstance(x, UserPromptPart | TextPart)
            ]
            for one in await self.exchanges.read(start, limit=20)
        ]


if __name__ == "__main__":
    # An answer's id is its position, which an early reader must not block for a day.
    store = os.environ.get("STORE", "sqlite:///chats.db")
    parti.EntityWorker(Chat, store=store, remember_calls=300).run_forever()
