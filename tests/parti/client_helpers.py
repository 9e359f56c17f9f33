"""Handlers and counters for the tests of clients."""

import asyncio
from collections.abc import Awaitable, Callable

from parti import (
    Message,
)

Eventually = Callable[[Callable[[], bool]], Awaitable[None]]


async def echo(message: Message) -> bytes:
    return message.payload


class Counting:
    """A handler that counts messages and holds them until released."""

    def __init__(self) -> None:
        self.count = 0
        self.go = asyncio.Event()

    async def __call__(self, message: Message) -> bytes:
        self.count += 1
        await self.go.wait()
        return message.payload
