"""Runs a turn in the entity's code, and adds its reminders and tells to its `Effect`."""

from __future__ import annotations

import asyncio
import itertools
import secrets
from collections.abc import Callable

from xxhash import xxh3_64_intdigest

from parti.entities._model.activity import Turn
from parti.entities._model.answers import Cancelled
from parti.entities._runtime.code import Code, Target
from parti.entities._runtime.common import Common
from parti.entities._runtime.records import Effect
from parti.entities.stores import Due, DueId


class Turns:
    """Runs the turns of loaded entities."""

    def __init__(self, common: Common, code: Code) -> None:
        self.code = code
        self._common = common
        mark = secrets.token_hex(8)
        self._tell_names = (f"~{mark}{number:012x}" for number in itertools.count())

    async def turn(
        self,
        effect: Effect,
        target: Target,
        *,
        msgpack: bool = True,
        missed_ticks: int = 0,
        name: bytes = b"",
        on_chunk: Callable[[bytes], None] | None = None,
    ) -> bytes:
        """Run a turn and return its answer. If it raises, neither effect nor state has changed."""
        turn = Turn(target.method.title, asyncio.current_task(), missed_ticks, name, on_chunk)
        effect.cell.turn = turn
        try:
            answer = await self.code.turn(effect, target, turn, msgpack=msgpack)
        except asyncio.CancelledError:
            # If the task was also cancelled for another reason, that cancellation must continue.
            if turn.cancelled and turn.task is not None and turn.task.cancelling() == 1:
                raise Cancelled from None
            raise
        finally:
            effect.cell.turn = None
            if turn.cancelled and turn.task is not None:
                turn.task.uncancel()
                turn.end()
        if turn.reminders or turn.tells:
            self._record_due(effect, turn)
        return answer

    def _record_due(self, effect: Effect, turn: Turn) -> None:
        cell = effect.cell
        effect.size_bytes += turn.size_bytes
        for title, reminder in turn.reminders.items():
            name = (*cell.id, title)
            effect.due[name] = reminder and due_row(name, *reminder, cell.holding.buckets)
        for kind, key, plan in turn.tells:
            name = (kind, key, next(self._tell_names))
            effect.due[name] = due_row(name, self._common.now_ms(), plan, cell.holding.buckets)


async def interrupt(turn: Turn) -> None:
    """Cancel a running turn and wait until it has ended. It may still finish normally."""
    if not turn.cancelled and turn.task is not None:
        turn.cancelled = True
        turn.task.cancel()
    await turn.until_ended()


def due_row(name: DueId, at_ms: int, plan: bytes, buckets: int) -> Due:
    """Return the database row of a reminder or tell."""
    key_hash = xxh3_64_intdigest(name[1].encode())
    return Due(*name, at_ms, plan, key_hash % buckets, *divmod(key_hash, 1 << 32))
