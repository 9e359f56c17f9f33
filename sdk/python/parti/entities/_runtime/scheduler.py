"""Finds the reminders and tells that are due, and sends each to this worker through its sidecar.

So the gate, the lease and the epoch hold for them as for any call. The message only names the row:
an owner that has not claimed it drops the message, and reads the store itself.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
from collections.abc import Iterator

from parti._errors import PartiError
from parti.entities import _limits as limits
from parti.entities._model.proxy import Send
from parti.entities._model.wire import Call, pack
from parti.entities._runtime.common import Common, StoreAwayError
from parti.entities._runtime.holdings import Holdings
from parti.entities._runtime.records import Effect, Holding
from parti.entities.stores import Due, Window


class Scheduler:
    """Looks at the store for all partitions of a worker, one look at a time."""

    def __init__(self, common: Common, holdings: Holdings, send: Send) -> None:
        self._common = common
        self._held = holdings.held
        self._wake = holdings.changed
        self._send = send
        self._running = 0
        self._ringing = 0
        self._bells: dict[tuple[int, int], Due] = {}  # the earliest row for each partition

    def expect(self, holding: Holding, at_ms: float) -> None:
        if at_ms < holding.agenda.next_ms:
            holding.agenda.expect(at_ms)
            self._wake.set()

    def look_everywhere(self) -> None:
        """Find also the rows whose bell was lost, and those that could not run."""
        for holding in self._held.values():
            holding.agenda.expect(0)
        self._wake.set()

    def saved(self, effect: Effect) -> None:
        """Tell the owners of new rows about them."""
        holding = effect.cell.holding
        for row in filter(None, effect.due.values()):
            key_hash = row.hash_high << 32 | row.hash_low
            if holding.holds(key_hash):
                self.expect(holding, row.at_ms)
            else:
                modulus = holding.fence.modulus
                self._bells.setdefault((modulus, key_hash % modulus), row)
                self._wake.set()

    async def is_idle(self) -> bool:
        """Tell whether nothing is due in the store, and nothing was saved while asking."""
        common, commits = self._common, self._common.counts.commits
        windows = [one for holding in self._held.values() for one in _windows(holding, 0, 1)]
        pages = await common.ask(common.store.due(windows, common.now_ms()))
        quiet = not self._running and commits == common.counts.commits
        return quiet and not any(page.rows for page in pages)

    async def run(self) -> None:
        while True:
            self._wake.clear()
            self._ring_bells()
            now_ms = self._common.now_ms()
            with_room = sorted(self._with_room(), key=lambda holding: holding.agenda.next_ms)
            if ripe := [holding for holding in with_room if holding.agenda.next_ms <= now_ms]:
                await self._look(ripe[: limits.BATCH_ITEMS_MAX], now_ms)
                await asyncio.sleep(limits.LOOK_PAUSE_S)
                continue
            next_ms = with_room[0].agenda.next_ms if with_room else math.inf
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(min((next_ms - now_ms) / 1000, limits.TIDY_EVERY_S)):
                    await self._wake.wait()

    def _with_room(self) -> Iterator[Holding]:
        """Yield the holdings that are at most half full, so that a look is worth its cost."""
        room = 2 * self._running <= limits.DUE_RUNNING_MAX
        for holding in self._held.values():
            if room and 2 * holding.agenda.running <= limits.DUE_RUNNING_PER_PARTITION_MAX:
                yield holding
            else:
                holding.agenda.between_looks()

    async def _look(self, holdings: list[Holding], now_ms: int) -> None:
        share = max(1, (limits.DUE_RUNNING_MAX - self._running) // len(holdings))
        asked: list[tuple[Holding, Window]] = []
        for holding in holdings:
            rows_max = min(holding.agenda.running + share, limits.DUE_RUNNING_PER_PARTITION_MAX)
            windows = _windows(holding, holding.agenda.begin_look(), rows_max)
            asked += [(holding, window) for window in windows]
        try:
            pages = await self._common.ask(self._common.store.due([w for _, w in asked], now_ms))
        except StoreAwayError:
            self.look_everywhere()
            await asyncio.sleep(limits.STORE_PAUSE_S)
            return
        for (holding, window), page in zip(asked, pages, strict=True):
            room = min(share, window.rows_max - holding.agenda.running)
            for row in holding.agenda.claim(page, window.rows_max, room):
                self._running += 1
                self._common.spawn(self._deliver(holding, row))

    async def _deliver(self, holding: Holding, row: Due) -> None:
        await self._say(row.key, Call(row.kind, due=row.name))
        self._running -= 1
        holding.agenda.release(row)
        self._wake.set()

    def _ring_bells(self) -> None:
        bells, self._bells = self._bells, {}
        for row in list(bells.values())[: limits.BELLS_MAX - self._ringing]:
            self._ringing += 1
            self._common.spawn(self._ring(row))

    async def _ring(self, row: Due) -> None:
        await self._say(row.key, Call(row.kind, bell_ms=row.at_ms))
        self._ringing -= 1

    async def _say(self, key: str, call: Call) -> None:
        with contextlib.suppress(PartiError):  # the row is still in the store, for the next look
            await self._send(key=key, payload=pack(call), idempotent=True)


def _windows(holding: Holding, from_ms: int, rows_max: int) -> list[Window]:
    """Name the buckets with keys of a partition: one, if the cluster has only ever been split."""
    modulus, partition, _, _ = holding.fence
    step = math.gcd(modulus, holding.buckets)
    buckets = range(partition % step, holding.buckets, step)
    return [Window(bucket, modulus, partition, from_ms, rows_max) for bucket in buckets]
