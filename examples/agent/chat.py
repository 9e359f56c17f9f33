"""A chat session: its history is saved, and its replies stream."""

import asyncio
import os
from collections.abc import AsyncIterator

import parti


async def model(question: str) -> AsyncIterator[str]:
    print("the model is called", flush=True)
    for word in f"I only stand in for a language model. You asked: {question}".split():
        yield await asyncio.sleep(0.2, f"{word} ")


class Chat(parti.Entity):
    history: list[str] = []  # questions at even positions, replies at odd ones

    async def add(self, position: int, text: str) -> None:
        if position == len(self.history):  # otherwise another tab was first
            self.history.append(text)

    async def reply(self, position: int) -> AsyncIterator[str]:
        if position == len(self.history) and position % 2:
            self.history.append("")
            async for token in model(self.history[-2]):
                self.history[-1] += token
                yield token

    @parti.shared
    async def follow(self) -> AsyncIterator[list[str]]:
        async for _ in self.changes():
            yield self.history


if __name__ == "__main__":
    parti.EntityWorker(Chat, store=os.environ.get("STORE", "sqlite:///chats.db")).run_forever()
