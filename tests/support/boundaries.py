"""Drives a limit at its value and one beyond."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, NamedTuple

import pytest

QUICK_S = 20.0  # below the default timeout of a call, so that a refusal is not its expiry


class Boundary(NamedTuple):
    """`attempt(subject, n)` uses `n` of what is limited. The error must match `words`."""

    limit: int
    attempt: Callable[[Any, int], Awaitable[object]]
    words: str = ""  # by default, the limit as a number

    async def check(self, subject: object) -> None:
        await self.attempt(subject, self.limit)
        async with asyncio.timeout(QUICK_S):
            with pytest.raises(Exception, match=self.words or rf"\b{self.limit}\b"):
                await self.attempt(subject, self.limit + 1)
