"""The steps of a turn that do not wait. `turns.py` awaits the application between them."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

from parti.entities import _limits as limits
from parti.entities._model.activity import Turn
from parti.entities._model.answers import with_field
from parti.entities._model.logs import Logs
from parti.entities._runtime.code import Target
from parti.entities._runtime.common import Common
from parti.entities._runtime.due import repeating
from parti.entities._runtime.due.erasure import delete_waiting
from parti.entities._runtime.due.tell_names import TellNames
from parti.entities._runtime.due.unnamed import UnnamedReminders
from parti.entities._runtime.logs import open_logs, record_logs
from parti.entities._runtime.records import Effect, LoadedEntity, due_row
from parti.entities._runtime.repeats import Repeats
from parti.entities._runtime.request import Request


class TurnSteps:
    """Prepares the turns of one worker, and records what they have done in their effects."""

    def __init__(
        self,
        common: Common,
        repeats: Repeats,
        unnamed: UnnamedReminders,
        payload_bytes_max: Callable[[], int],
        find_waiting: Callable[[LoadedEntity, Turn], Awaitable[None]],
        compare_reminders: Callable[[Effect, Turn], Awaitable[None]],
    ) -> None:
        self._common = common
        self._repeats = repeats
        self._unnamed = unnamed
        self._payload_bytes_max = payload_bytes_max
        self._find_waiting = find_waiting
        self._compare_reminders = compare_reminders
        self._tell_names = TellNames()

    def arrive(self, request: Request) -> bool:
        """Identify a call. Take its entity's lock if `acquire_turn` would do so at once."""
        request.identify(with_earlier=self._common.had_earlier_release)
        loaded = request.loaded
        assert loaded.lock is not None
        return loaded.has_room() and loaded.lock.try_acquire()

    def new_effect(self, request: Request) -> Effect:
        effect = Effect(request.loaded)
        effect.answer_bytes_max = self._payload_bytes_max()
        return effect

    def add_answer(self, request: Request, effect: Effect, reply: bytes) -> None:
        """Let an effect save what a repeat of its call needs."""
        effect.size_bytes += len(reply) + limits.ROW_BYTES
        effect.receipts = self._repeats.receipts(request, reply)
        self._repeats.keep(request, effect, reply)

    def begin(self, effect: Effect, target: Target, turn: Turn) -> Logs | None:
        """Make a turn the running one of its entity, and return its logs and maps."""
        effect.loaded.turn = turn
        turn.find_waiting, turn.compare_reminders = self._find_waiting, self._compare_reminders
        logs = turn.logs = open_logs(self._common, effect.loaded, target.kind, turn)
        return logs

    def end(self, effect: Effect, turn: Turn) -> None:
        """End a turn, whether its code has returned or raised."""
        effect.loaded.turn = None
        if turn.cancelled and turn.task is not None:
            turn.task.uncancel()
        turn.end()
        # The tasks' contexts and the logs reference the turn, so they would form cycles.
        turn.task = turn.generator_task = turn.on_chunk = turn.logs = None

    def record(self, effect: Effect, turn: Turn, logs: Logs | None) -> None:
        """Add the entries, reminders and tells of a successful turn to its effect."""
        effect.size_bytes += turn.size_bytes
        if logs is not None:
            record_logs(self._common, effect, logs)
        if turn.erased is not None:
            delete_waiting(effect, turn.erased, self._common.now_ms())
        if turn.reminders or turn.tells:
            self._record_due(effect, turn)

    def _record_due(self, effect: Effect, turn: Turn) -> None:
        loaded, buckets = effect.loaded, effect.loaded.held.buckets
        if turn.unnamed or loaded.reminded:
            self._unnamed.record(loaded, turn)
        if turn.repeating or loaded.repeating:
            repeating.remember(loaded, turn)
            effect.revised = [(*loaded.id, title) for title in turn.revised]
        for title, reminder in turn.reminders.items():
            name = (*loaded.id, title)
            effect.due[name] = None if reminder is None else due_row(name, *reminder, buckets)
        now_ms = self._common.now_ms()
        for kind, key, plan in turn.tells:
            name = (kind, key, self._tell_names.next(loaded, kind, key))
            call = with_field(plan, "sender", loaded.id)  # so it does not count toward the limit
            effect.due[name] = due_row(name, now_ms, call, buckets)


def turn_of(request: Request, task: asyncio.Task[Any] | None) -> Turn:
    """Return the turn that runs a call in a task."""
    turn = Turn(request.target.method.title, task)
    turn.name, turn.digest = request.name, request.digest
    turn.given_headers, turn.call_id = request.message.headers, request.call.chosen_id
    return turn
