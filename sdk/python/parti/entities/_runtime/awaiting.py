"""Reports the entities whose calls have waited for a second behind turns that await.

If a client's turns never await, its later shared call sees all of them, and programs rely on that.
So a sidecar lets a shared call pass its own client's turns only after such a report. A short wait,
such as that of a reminder in the middle of a burst, is not reported.
"""

import asyncio
import heapq
from collections.abc import Callable, Mapping

from parti.entities import _limits as limits
from parti.entities._runtime.code import ServedKind
from parti.entities._runtime.records import LoadedEntity


class AwaitingTurns:
    """Samples the entities that have shared methods and more than one unanswered turn."""

    def __init__(
        self, kinds: Mapping[str, ServedKind], report: Callable[[list[bytes]], None]
    ) -> None:
        self._kinds = {
            name for name, kind in kinds.items() if any(x.shared for x in kind.methods.values())
        }
        self._report = report
        self._keys: dict[LoadedEntity, bytes] = {}
        # For each entity, how many more samples have found its turn awaiting than have not.
        self._scores: dict[LoadedEntity, int] = {}
        self._has_keys = asyncio.Event()

    def watch(self, loaded: LoadedEntity, key: bytes) -> None:
        """Note that a turn of this entity has arrived before the previous one was answered."""
        if loaded not in self._keys and loaded.id[0] in self._kinds:
            self._keys[loaded] = key
            self._has_keys.set()

    async def run(self) -> None:
        """Sample regularly. This task can only see a running turn while that turn awaits."""
        while True:
            await self._has_keys.wait()
            await asyncio.sleep(limits.AWAITING_EVERY_S)
            awaiting = self._running()
            await asyncio.sleep(0)  # one iteration of the loop lies between two turns
            self.record(awaiting | self._running())

    def record(self, awaiting: set[LoadedEntity]) -> None:
        """Count one sample, and report the entities that have mostly awaited for long enough."""
        self._keys = {loaded: key for loaded, key in self._keys.items() if loaded.turns > 1}
        if not self._keys:
            self._has_keys.clear()
        enough, before = limits.AWAITING_SAMPLES, self._scores
        self._scores = {
            loaded: max(0, min(enough, before.get(loaded, 0) + (1 if loaded in awaiting else -1)))
            for loaded in self._keys
        }
        if entities := [loaded for loaded, score in self._scores.items() if score == enough]:
            longest = heapq.nlargest(
                limits.AWAITING_KEYS_MAX, entities, lambda loaded: loaded.turns
            )
            self._report([self._keys[loaded] for loaded in longest])

    def _running(self) -> set[LoadedEntity]:
        return {loaded for loaded in self._keys if loaded.turn is not None}
