"""Runs the application's methods, and writes down what a turn has done as an effect."""

from __future__ import annotations

import asyncio
import itertools
import secrets
from typing import Any

from xxhash import xxh3_64_intdigest

from parti.entities import _limits as limits
from parti.entities._model.activity import ACTIVITY, SharedCall, Turn
from parti.entities._model.answers import EntityError, error_answer
from parti.entities._model.entity import Surroundings, make
from parti.entities._model.kinds import Kind, with_unknown
from parti.entities._model.methods import Arguments, Method
from parti.entities._model.proxy import Send
from parti.entities._runtime.common import Common, logger
from parti.entities._runtime.records import Cell, Effect
from parti.entities._runtime.time_limit import within
from parti.entities.stores import Due, DueId, Saved


class Turns:
    """Calls methods of loaded entities."""

    def __init__(self, common: Common, send: Send, timeout_s: float) -> None:
        self._common = common
        self._surroundings = Surroundings(common.now_ms, send)
        self._timeout_s = timeout_s
        self._large: set[Kind] = set()
        mark = secrets.token_hex(8)
        self._tell_names = (f"~{mark}{number:012x}" for number in itertools.count())

    async def turn(
        self,
        effect: Effect,
        kind: Kind,
        method: Method,
        arguments: Arguments,
        *,
        packed: bool = True,
        missed_ticks: int = 0,
    ) -> bytes:
        """Run a turn and return its answer. If it raises, neither effect nor state has changed."""
        cell, turn = effect.cell, Turn(method.title, missed_ticks)
        entity = self._instance(cell, kind)
        ACTIVITY.set(turn)
        try:
            work = getattr(entity, method.name)(*arguments[0], **arguments[1])
            result = await within(self._timeout_s, work, method.title)
            state = kind.state_of(entity)
        except asyncio.CancelledError as error:
            task = asyncio.current_task()
            if task is None or task.cancelling():
                raise
            raise RuntimeError(f"{method.title} awaited something that was cancelled") from error
        finally:
            turn.running = False
            _keep(cell, kind, entity)
        answer = method.answer(result, packed=packed)
        self._note_state(effect, kind, state, turn.blank)
        self._note_due(effect, turn)
        return answer

    async def shared(
        self,
        cell: Cell,
        state: bytes,
        kind: Kind,
        method: Method,
        arguments: Arguments,
        call: SharedCall,
        *,
        packed: bool,
    ) -> bytes:
        """Run a shared method on a copy of the entity, and return its answer."""
        if cell.instance is None and kind.made_of.__init__ is not object.__init__:
            self._instance(cell, kind)
        entity = make(kind, cell.id[1], self._surroundings)
        if cell.instance is not None:
            vars(entity).update(item for item in vars(cell.instance).items() if item[0][0] == "_")
        vars(entity).update(kind.values(state))
        before = kind.state_of(entity)
        ACTIVITY.set(call)
        try:
            result = await getattr(entity, method.name)(*arguments[0], **arguments[1])
        except EntityError as error:
            return error_answer(error, packed=packed)
        finally:
            call.running = False
        if kind.state_of(entity) != before:
            raise RuntimeError(f"{method.title} is shared and changed the state: only a turn can")
        return method.answer(result, packed=packed)

    def _instance(self, cell: Cell, kind: Kind) -> Any:
        entity = cell.instance
        if entity is None:
            entity = make(kind, cell.id[1], self._surroundings)
        vars(entity).update(kind.values(cell.state))
        if cell.instance is None and kind.made_of.__init__ is not object.__init__:
            entity.__init__()
            vars(entity).update(kind.values(cell.state))  # it runs at each waking: saved fields win
            cell.instance = entity
        return entity

    def _note_state(self, effect: Effect, kind: Kind, state: bytes, blank: bytes | None) -> None:
        cell, deleted = effect.cell, state == blank
        unknown = cell.unknown if blank is None else b""  # `delete_state` means those fields, too
        if deleted:
            effect.states[cell.id] = None
        elif state != cell.state or unknown != cell.unknown or not cell.in_store:
            data = with_unknown(kind.checked(state), unknown)
            effect.states[cell.id] = Saved(kind.version, data)
            effect.size_bytes += len(data)
        cell.state, cell.unknown, cell.in_store = state, unknown, not deleted
        if len(state) > limits.STATE_BYTES_WARNING and kind not in self._large:
            self._large.add(kind)
            logger.warning("%s %r has %d bytes, which each turn encodes", *cell.id, len(state))

    def _note_due(self, effect: Effect, turn: Turn) -> None:
        cell = effect.cell
        effect.size_bytes += turn.size_bytes
        for title, reminder in turn.reminders.items():
            name = (*cell.id, title)
            effect.due[name] = reminder and due_row(name, *reminder, cell.holding.buckets)
        for kind, key, plan in turn.tells:
            name = (kind, key, next(self._tell_names))
            effect.due[name] = due_row(name, self._common.now_ms(), plan, cell.holding.buckets)


def due_row(name: DueId, at_ms: int, plan: bytes, buckets: int) -> Due:
    key_hash = xxh3_64_intdigest(name[1].encode())
    return Due(*name, at_ms, plan, key_hash % buckets, *divmod(key_hash, 1 << 32))


def _keep(cell: Cell, kind: Kind, entity: Any) -> None:
    """Keep an entity that has private attributes, without any that were set by mistake."""
    attributes = vars(entity)
    if len(attributes) > len(kind.fields):
        for name in attributes.keys() - kind.fields.keys():
            if name.startswith("_"):
                cell.instance = entity
            else:
                del attributes[name]
