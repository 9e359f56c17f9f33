"""Runs the claimed reminders and tells of one entity in order, and backs off from fatal ones.

A turn that kills its worker cannot record its failure. So if a row may have begun at an earlier
owner, its attempt is saved before it runs. The first such attempt is saved for the whole queue at
once and delays nothing. Later attempts are saved one by one, together with a growing, jittered
delay that takes effect only if the turn does not finish.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable, Coroutine
from dataclasses import dataclass, field
from typing import Any

from msgspec.structs import replace

from parti._serving.handler import GiveBack
from parti._values import Message
from parti.entities import _limits as limits
from parti.entities._model.wire import PLANS, Plan, pack
from parti.entities._runtime.agenda import Queue
from parti.entities._runtime.committer import Committer
from parti.entities._runtime.common import Common
from parti.entities._runtime.records import Cell, Effect, Outcome
from parti.entities.stores import Due

RunRow = Callable[[Message, Cell, Due], Coroutine[Any, Any, Effect]]


@dataclass
class DueRunner:
    """Runs one entity's due reminders and tells when the scheduler's message for it arrives."""

    common: Common
    committer: Committer
    run_row: RunRow
    message: Message
    cell: Cell
    _started: list[tuple[Due, Effect, asyncio.Future[Outcome]]] = field(default_factory=list)
    _unsaved_bytes: int = 0

    async def run(self) -> list[tuple[Due, str]]:
        """Run the entity's queue; return the rows whose turn the store refused, with the reason."""
        queue = self.cell.holding.agenda.queues.get(self.cell.id)
        try:
            while queue and queue.rows and self._unsaved_bytes < limits.COMMIT_BYTES_TARGET:
                # A task per turn isolates its context variables and lets other work run.
                await asyncio.create_task(self._run_first(queue))
        except GiveBack:
            if not self._started:
                raise
        return [
            (row, effect.why)
            for row, effect, outcome in self._started
            if await outcome is Outcome.REFUSED
        ]

    async def _run_first(self, queue: Queue) -> None:
        assert self.cell.lock is not None
        async with self.cell.lock:
            row = next(iter(queue.rows.values()), None)
            if row is None:
                return
            if self.message.ending:
                raise GiveBack("its partition is moving")
            plan: Plan = PLANS.unpack(row.call)
            if plan.attempts:
                effect = await self._run_again(row, plan)
            else:
                if row.at_ms < self.cell.holding.taken_ms and row.name not in queue.counted:
                    await self._count_first_attempts(queue)
                effect = await self.run_row(self.message, self.cell, row)
            self._unsaved_bytes += effect.size_bytes
            self._started.append((row, effect, self.committer.add(effect)))

    async def _count_first_attempts(self, queue: Queue) -> None:
        """Save an attempt for each queued row that was overdue when the partition was taken."""
        overdue = [row for row in queue.rows.values() if row.at_ms < self.cell.holding.taken_ms]
        plans = [(row, PLANS.unpack(row.call)) for row in overdue if row.name not in queue.counted]
        rows = [_with_attempts(row, plan, 1) for row, plan in plans if not plan.attempts]
        await self._save(rows)
        queue.counted.update(row.name for row in rows)

    async def _run_again(self, row: Due, plan: Plan) -> Effect:
        """Retry a reminder or tell whose earlier attempt never finished. Its next retry time is
        saved first, in case this attempt kills the worker.
        """
        doublings = 2 * min(plan.attempts - 1, limits.CRASH_RETRY_QUADRUPLINGS)
        delay_ms = round((limits.CRASH_RETRY_MS << doublings) * random.uniform(1, 2))  # noqa: S311
        if plan.attempts > 1:
            self.common.counts.due_failures += 1
            title = f"{row.kind}.{plan.name}"
            self.common.warn(
                f"unfinished {title}",
                f"the reminder or tell {title} of {row.key!r} did not finish in {plan.attempts} "
                f"attempts and may be killing its worker; if this attempt fails too, the next "
                f"is in {delay_ms // 1000} s",
            )
        postponed = row._replace(at_ms=self.common.now_ms() + delay_ms)
        await self._save([_with_attempts(postponed, plan, plan.attempts + 1)])
        try:
            return await self.run_row(self.message, self.cell, _with_attempts(row, plan, 0))
        except GiveBack:
            # The turn never began, so restore the row's original due time and order.
            await self._save([row])
            raise

    async def _save(self, rows: list[Due]) -> None:
        """Overwrite queued reminders and tells in the store; raise GiveBack if that fails."""
        size_bytes = sum(len(row.call) + limits.ROW_BYTES for row in rows)
        effect = Effect(self.cell, attempts=rows, size_bytes=size_bytes)
        if await self.committer.add(effect) is not Outcome.SAVED:
            raise GiveBack(effect.why)


def _with_attempts(row: Due, plan: Plan, attempts: int) -> Due:
    return row._replace(call=pack(replace(plan, attempts=attempts)))
