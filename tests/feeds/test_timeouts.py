"""A call to a broker that never returns is given up and repeated."""

import asyncio

import parti
from tests.feeds.memory import Memory, Seen, stored


async def test_a_source_that_hangs_while_it_opens_is_opened_again(sidecar, monkeypatch) -> None:
    answers = asyncio.Event()

    class Hanging(Memory):
        async def open(self) -> None:
            if not answers.is_set():
                await asyncio.Event().wait()

    monkeypatch.setattr("parti.feeds._limits.CALL_S_MAX", 0.2)
    source, seen = Hanging(), Seen()
    source.add("a", 1)
    async with parti.Worker(seen, sidecar.address, sources=[source]):
        await stored(sidecar, lambda one: "TimeoutError" in one.error)
        answers.set()
        await seen.wait(1)
