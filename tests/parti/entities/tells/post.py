"""Entities whose tells fail as a test says."""

from __future__ import annotations

from unittest.mock import patch

import parti
from parti_sidecar.metrics.entities import EntityMeter

FAULTS: dict[str, BaseException] = {}  # by letter; a test removes one to let its tell succeed
ATTEMPTS: list[tuple[str, int]] = []


class Post(parti.Entity):
    letters: list[str] = []

    async def send(self, to: str, *letters: str) -> None:
        for letter in letters:
            self.tell(Post.receive, to, letter)

    async def plan(self, letter: str, every: float | None = None) -> None:
        self.remind(Post.receive, letter, after=0, every=every)

    async def receive(self, letter: str) -> None:
        ATTEMPTS.append((letter, self.attempt))
        self.letters.append(letter)
        if letter in FAULTS:
            raise FAULTS[letter].with_traceback(None)
        if letter == "erase":
            self.erase_entity()

    @parti.shared
    async def read(self) -> list[str]:
        return self.letters


def numbered(count: int) -> list[str]:
    return [str(number) for number in range(count)]


async def stored(store) -> list:
    return await store.real.pending("Post", after=("", ""), limit=100_000)


def reported(box) -> EntityMeter:
    """Return what a sidecar knows after one report of the worker."""
    meter, outbox = EntityMeter(), type(box.worker._attachment.outbox)
    with patch.object(outbox, "report", lambda _, counts: meter.counts_reported(counts)):
        box.worker._reported.clear()
        box.worker._report_counts()
    return meter
