"""Reports the entities whose calls wait behind a turn that awaits.

A worker runs turns that never await before a shared call that arrives after them, and programs rely
on that. So a sidecar lets a shared call pass its own client's turns only after such a report.
"""

from __future__ import annotations

import asyncio
import heapq
from collections.abc import Callable, Mapping

from parti.entities import _limits as limits
from parti.entities._runtime.code import ServedKind
from parti.entities._runtime.records import Cell


class AwaitingTurns:
    """Samples the entities that have shared methods and more than one unanswered turn."""

    def __init__(
        self, kinds: Mapping[str, ServedKind], report: Callable[[list[bytes]], None]
    ) -> None:
        self._kinds = {
            name for name, kind in kinds.items() if any(x.shared for x in kind.methods.values())
        }
        self._report = report
        self._keys: dict[Cell, bytes] = {}
        self._has_keys = asyncio.Event()

    def watch(self, cell: Cell, key: bytes) -> None:
        """Note that a turn of this entity has arrived before the previous one was answered."""
        if cell not in self._keys and cell.id[0] in self._kinds:
            self._keys[cell] = key
            self._has_keys.set()

    async def run(self) -> None:
        """Report regularly. This task can only see a running turn while that turn awaits."""
        while True:
            await self._has_keys.wait()
            await asyncio.sleep(limits.AWAITING_EVERY_S)
            earlier = {cell for cell in self._keys if cell.turn is not None}
            await asyncio.sleep(0)  # one iteration of the loop lies between two turns
            self._keys = {cell: key for cell, key in self._keys.items() if cell.turns > 1}
            if not self._keys:
                self._has_keys.clear()
            if cells := [cell for cell in self._keys if cell.turn is not None or cell in earlier]:
                longest = heapq.nlargest(limits.AWAITING_KEYS_MAX, cells, lambda cell: cell.turns)
                self._report([self._keys[cell] for cell in longest])
