"""The `Code` of the entity host: each turn and shared call becomes a job of the application."""

from __future__ import annotations

import asyncio
import functools
import hashlib
import os
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from typing import Any

from msgspec import Raw

from parti.entities._hosting import (
    BusyError,
    Cell,
    Code,
    Effect,
    EncodedError,
    Entity,
    EntityWorker,
    GiveBack,
    RefusedError,
    Saved,
    SharedCall,
    Target,
    Turn,
    answer,
    entity_limits,
    pack,
    to_json,
    within_limit,
)
from parti_host.application import AbandonedError, Application
from parti_host.kinds import RemoteKind, state_fields
from parti_host.lines import Job, Line
from parti_host.plans import read_reminder, read_tell

_OK = b'{"ok":'


class ApplicationError(Exception):
    """A method of the application failed, or its answer is wrong."""


class RemoteCode:
    """Runs methods in the application. Answers are always JSON, which every caller reads."""

    def __init__(
        self, application: Application, now_ms: Callable[[], int], timeout_s: float
    ) -> None:
        self.kinds = {x: RemoteKind(x, entry) for x, entry in application.manifest.kinds.items()}
        self._application = application
        self._now_ms = now_ms
        self._timeout_s = timeout_s

    async def turn(self, effect: Effect, target: Target, turn: Turn, *, msgpack: bool) -> bytes:  # noqa: ARG002
        """Run a turn and return its answer. If it raises, neither effect nor state has changed."""
        cell, now_ms = effect.cell, self._now_ms()
        more = b',"missed_ticks":%d' % turn.missed_ticks if turn.missed_ticks else b""
        job = _job(cell, cell.state, target, now_ms, more, self._timeout_s)
        if target.method.streams:
            job.on_chunk = functools.partial(_pass_chunk, job, turn)
        try:
            line = await self._application.run(job)
        except AbandonedError as error:
            # A turn that was lost may have killed the application. As a reminder or tell it must
            # then count as failed, so that it backs off instead of killing the next owner's, too.
            if job.losses:
                raise BusyError(str(error)) from None
            raise GiveBack(str(error), after=entity_limits.GIVE_BACK_S) from None
        reply = _reply(line, turn.title)
        for reminder in line.reminders or ():
            read_reminder(turn, reminder, target.kind, now_ms)
        for tell in line.tells or ():
            read_tell(turn, tell, self.kinds, now_ms)
        if line.state:
            _record_state(effect, target.kind, bytes(line.state))
        return reply

    async def shared(
        self, cell: Cell, state: bytes, target: Target, call: SharedCall, *, msgpack: bool
    ) -> bytes:
        """Run a shared method and return its answer."""
        call.on_first_call()  # the host cannot see whether the method calls other entities
        depth, title = call.call.depth, target.method.title
        more = b',"id":"%b","depth":%d' % (_nested_id(call), depth)
        # The runtime interrupts the call at its deadline, so the job's own timeout must be later.
        job = _job(cell, state, target, self._now_ms(), more, call.timeout_s + 0.05)
        job.rank = 1 + entity_limits.DEPTH_MAX - depth
        try:
            line = await self._application.run(job)
            if line.state or line.reminders or line.tells:
                text = "only a turn can change the state, remind or tell"
                raise ApplicationError(f"{title} is shared, and {text}")
            return _reply(line, title)
        except EncodedError as error:
            return error.encoded
        except (AbandonedError, BusyError, RefusedError) as error:
            if job.losses:  # the lost attempt may have called other entities
                return answer(msgpack=msgpack, unknown=f"{title} was interrupted; then: {error}")
            if isinstance(error, AbandonedError):
                raise GiveBack(str(error), after=entity_limits.GIVE_BACK_S) from None
            raise

    async def watch(
        self,
        cell: Cell,
        states: AsyncIterator[bytes],
        target: Target,
        call: SharedCall,
        *,
        msgpack: bool,
    ) -> AsyncGenerator[bytes, None]:
        """Run the method as a shared one on each state, and yield each answer."""
        call.timeout_s = min(call.timeout_s, self._timeout_s)  # applies to each run
        async for state in states:
            reply = await self.shared(cell, state, target, call, msgpack=msgpack)
            yield reply
            if not reply.startswith(_OK):
                return


class HostWorker(EntityWorker):
    """An `EntityWorker` whose kinds are those of an application's manifest."""

    def __init__(self, application: Application, *, is_first: bool, **options: Any) -> None:
        """Only the host's first worker waits for the database; later outages keep it ready."""
        self._application = application
        super().__init__(**options)
        if not is_first:
            self._health.reached.set()

    def _code(self, _kinds: tuple[type[Entity], ...], turn_timeout_s: float) -> Code:
        return RemoteCode(self._application, self._common.now_ms, turn_timeout_s)


def _job(
    cell: Cell, state: bytes, target: Target, now_ms: int, more: bytes, timeout_s: float
) -> Job:
    values = (target.method.fields, to_json(cell.id[1]), target.arguments, state, now_ms, more)
    fields = b'%b,"key":%b,"args":%b,%b,"now_ms":%d%b' % values
    return Job(fields, timeout_s, asyncio.get_running_loop().create_future())


def _pass_chunk(job: Job, turn: Turn, chunk: Raw) -> None:
    if turn.on_chunk is not None:
        job.repeatable = False
        turn.on_chunk(b"%b%b}" % (_OK, chunk))


def _nested_id(shared: SharedCall) -> bytes:
    """Return the id from which a shared call's own calls derive theirs; a repeat gets the same."""
    call = shared.call
    origin = os.urandom(16) if call.id == "" else pack((call.call, shared.key, str(call.id)))
    return hashlib.blake2b(origin, digest_size=16).hexdigest().encode()


def _reply(line: Line, title: str) -> bytes:
    """Return the answer for a successful line; raise the matching error for any other."""
    others = (line.error, line.failed, line.refused, line.busy)
    if others.count(None) + (not line.ok) != len(others):
        text = "must have exactly one of ok, error, failed, refused and busy"
        raise ApplicationError(f"the answer of {title} {text}")
    if line.ok:
        return within_limit(b'{"ok":%b}' % line.ok, "answer")
    if line.error is not None:
        raise EncodedError(answer(msgpack=False, error=(line.error, line.args or ())))
    if line.refused is not None:
        raise RefusedError(f"{title}: {line.refused}")
    if line.busy is not None:
        raise BusyError(f"{title}: {line.busy}")
    raise ApplicationError(f"{title}: {line.failed}")


def _record_state(effect: Effect, kind: RemoteKind, data: bytes) -> None:
    deleted = data == b"null"
    if not (deleted or data.startswith(b"{")):
        raise ApplicationError(f"the state of {kind.name} must be a JSON object, not {data[:40]!r}")
    cell, state = effect.cell, state_fields(kind.version, within_limit(data, "state"))
    if state != cell.state:
        effect.states[cell.id] = None if deleted else Saved(kind.version, data)
        effect.size_bytes += len(data)
        cell.state, cell.is_new = state, deleted
