"""Sends random tells and reminders, and compares what has run with a model.

In the model, a pair's tells take effect once each and in order, up to the first that always fails.
Every other tell and every reminder takes effect, so nothing may starve behind such a pair.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import random
from collections import defaultdict
from collections.abc import Mapping

import parti
from tests.parti.entities.tells.couriers import Log

KEYS = [f"k{number}" for number in range(6)]
CALL_S = 90.0
Received = dict[tuple[str, str], list[int]]  # by receiver and sender, which is "" for reminders


class Traffic:
    """`faults` has the chance of each fault of `couriers.outcome` in a letter."""

    def __init__(self, seed: int, faults: Mapping[str, float]) -> None:
        self._random = random.Random(seed)
        self._faults = {**faults, "": 1 - sum(faults.values())}
        self._sent: dict[tuple[str, str], list[str]] = defaultdict(list)  # each letter's fault
        self._ids = itertools.count()

    async def send(self, client: parti.Client) -> None:
        """Let some entities each send a few letters, or a burst."""
        senders = self._random.sample(KEYS, 4)
        await asyncio.gather(*(self._call(client, key, self._letters(key)) for key in senders))

    def expected(self) -> Received:
        runnable = {
            pair: len([*itertools.takewhile("stuck".__ne__, faults)])
            for pair, faults in self._sent.items()
        }
        return {pair: [*range(count)] for pair, count in runnable.items() if count}

    async def received(self, client: parti.Client) -> Received:
        """Return what has taken effect. Reminders have no order, so they are sorted."""
        return {
            (key, sender): numbers if sender else sorted(numbers)
            for key in KEYS
            for sender, numbers in (await client.entity(Log, key, timeout=CALL_S).read()).items()
        }

    def is_complete(self, received: Received) -> bool:
        """Return whether as many letters have run as the model expects."""
        return all(len(received.get(x, ())) >= len(y) for x, y in self.expected().items())

    def _letters(self, sender: str) -> list[tuple[str, int, str]]:
        letters = []
        for to in self._random.choices([*KEYS, ""], k=2):
            sent = self._sent[(to, sender) if to else (sender, "")]
            count = self._random.choice([1, 1, 1, 2, 3, 20 if to else 1])
            for drawn in self._random.choices([*self._faults], [*self._faults.values()], k=count):
                fault = "error" if drawn == "stuck" and not to else drawn
                letters.append((to, len(sent), fault))
                sent.append(fault)
        return letters

    async def _call(self, client: parti.Client, key: str, letters: list) -> None:
        sender = client.entity(Log, key, call_id=str(next(self._ids)), timeout=CALL_S / 6)
        async with asyncio.timeout(CALL_S):
            while True:
                with contextlib.suppress(parti.NotExecuted, parti.UnknownOutcome):
                    return await sender.send(letters)
                await asyncio.sleep(0.05)


def differences(received: Received, expected: Received) -> dict[tuple[str, str], str]:
    """Describe each pair that differs from the model, from its first wrong letter on."""
    found = {}
    for pair in sorted(received.keys() | expected.keys()):
        got, wanted = received.get(pair, []), expected.get(pair, [])
        if got != wanted:
            at = next(n for n, (x, y) in enumerate(itertools.zip_longest(got, wanted)) if x != y)
            found[pair] = f"{len(got)} of {len(wanted)} ran; from {at} on: {got[at : at + 5]}"
    return found
