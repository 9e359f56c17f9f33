"""Handles each message to an entity: validates it, runs it in order, and answers it.

The next turn may begin before the previous one is saved, but no answer is sent before the state
that it was computed from is saved.
"""

from __future__ import annotations

import asyncio
import functools
import time
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Mapping
from contextlib import aclosing, asynccontextmanager
from dataclasses import dataclass, field

import msgspec

from parti._limits import ERROR_TEXT_CHARS_MAX, TIMEOUT_MS_MAX
from parti._serving.generators import Interruptible
from parti._serving.handler import GiveBack
from parti._values import Message
from parti.entities import _limits as limits
from parti.entities._model import wire
from parti.entities._model.activity import SharedCall
from parti.entities._model.answers import (
    Cancelled,
    EntityError,
    answer,
    as_asked,
    error_answer,
    is_cancellation,
    join_chunks,
    split_chunks,
)
from parti.entities._runtime.admission import BusyError, acquire_turn, shared_slot
from parti.entities._runtime.code import (
    CANCEL,
    RefusedError,
    ServedKind,
    Target,
    cancellation_target,
    identity_of,
    target_of,
)
from parti.entities._runtime.committer import Committer
from parti.entities._runtime.common import Common
from parti.entities._runtime.due_runner import DueRunner
from parti.entities._runtime.holdings import Holdings
from parti.entities._runtime.inspection import inspect
from parti.entities._runtime.memory import Memory, NewerStateError
from parti.entities._runtime.receipts import arguments_id, receipt_id
from parti.entities._runtime.records import Cell, Effect, Outcome
from parti.entities._runtime.scheduler import Scheduler
from parti.entities._runtime.streaming.runs import Run, Runs
from parti.entities._runtime.streaming.subscriptions import Subscriptions, saved_states
from parti.entities._runtime.turns import Turns, interrupt
from parti.entities.stores import Due, DueId, StoreRefusedError
from parti_common.formats import entity_calls


@dataclass
class Calls:
    """The message handler of an `EntityWorker`."""

    kinds: Mapping[str, ServedKind]
    remember_ms: int
    common: Common
    holdings: Holdings
    memory: Memory
    turns: Turns
    committer: Committer
    scheduler: Scheduler
    has_lease: Callable[[], bool]
    _shared_count: int = 0
    # For each reminder or tell whose result the store rejected, the reason for the rejection.
    _refused: dict[DueId, str] = field(default_factory=dict)
    _runs: Runs = field(default_factory=Runs)
    _subscriptions: Subscriptions = field(default_factory=Subscriptions)

    async def handle(self, message: Message) -> bytes | AsyncIterator[bytes]:
        msgpack = wire.is_msgpack(message.payload)
        try:
            call, key, target = self._read(message, msgpack=msgpack)
            if call.inspect is not None:
                return await inspect(self.common, self.kinds, call)
        except (ValueError, TypeError, RecursionError, msgspec.DecodeError) as error:
            return _refusal(message, error, msgpack=msgpack)
        if call.stream and target is not None and target.method.streams:
            chunks = self._chunks(message, key, call, target, msgpack=msgpack)
            return Interruptible(chunks) if target.method.shared else chunks
        return await self._answer(message, key, call, target, msgpack=msgpack)

    async def _answer(
        self, message: Message, key: str, call: wire.Call, target: Target | None, *, msgpack: bool
    ) -> bytes:
        holding = self.holdings.of(message.partition)
        if call.bell_ms is not None:
            self.scheduler.expect(holding, call.bell_ms)
            return b""
        cell = self.memory.enter(holding, (target.kind.name if target else call.call, key))
        try:
            if target is None:
                return await self._due(message, cell)
            if target.arguments is CANCEL:
                return await self._cancel(message, cell, call, msgpack=msgpack)
            if target.method.streams and not target.method.shared:
                return await self._whole_run(message, cell, call, target, msgpack=msgpack)
            run = self._shared if target.method.shared else self._turn
            return await run(message, cell, call, target, msgpack=msgpack)
        except (BusyError, NewerStateError) as error:
            self.common.counts.busy += 1
            return answer(msgpack=msgpack, busy=str(error))
        except RefusedError as error:
            return _refusal(message, error, msgpack=msgpack)
        finally:
            self.memory.leave(cell)

    def _read(self, message: Message, *, msgpack: bool) -> tuple[wire.Call, str, Target | None]:
        if not message.key:
            raise ValueError("send a call of an entity by key, not by partition")
        call, key = wire.read_call(message.payload), wire.entity_key(message.key)
        if call.due is not None or call.bell_ms is not None or call.inspect is not None:
            return call, key, None
        # Reject a call long past its deadline. It may be a duplicate that waited in a frozen
        # process until the record of the first answer expired.
        if 0 < call.until_ms < time.time() * 1000 - limits.CLOCKS_APART_MS_MAX:
            raise ValueError("the call's deadline is long past: check the machines' clocks")
        if call.call.endswith(entity_calls.CANCEL_SUFFIX):
            return call, key, cancellation_target(self.kinds, call)
        kind, _, name = call.call.rpartition(".")
        target = target_of(self.kinds, kind, name, call, msgpack=msgpack)
        if target.method.shared and not 0 <= call.depth <= limits.DEPTH_MAX:
            text = f"{call.call} is called {call.depth} deep, the limit is {limits.DEPTH_MAX}"
            raise ValueError(f"{text}: do shared methods call each other in a circle?")
        return call, key, target

    # -- calls that change an entity's state (turns)

    async def _turn(
        self, message: Message, cell: Cell, call: wire.Call, target: Target, *, msgpack: bool
    ) -> bytes:
        name, digest = identity_of(message.key, call, target, msgpack=msgpack)
        try:
            # Acquire the entity's lock before loading its state, so that no later call overtakes
            # this one.
            await acquire_turn(cell)
        except BusyError:
            # If the call has already run, return its first answer; "busy" would claim that it had
            # not.
            if first := cell.holding.receipts.answers.get(name):
                self._check_arguments(message, cell, call, name, digest)
                return await self._repeated(cell, first, msgpack=msgpack)
            raise
        return await self._locked(message, cell, call, target, (name, digest), msgpack=msgpack)

    async def _locked(
        self,
        message: Message,
        cell: Cell,
        call: wire.Call,
        target: Target,
        identity: tuple[bytes, bytes],
        run: Run | None = None,
        *,
        msgpack: bool,
    ) -> bytes:
        """Run a turn whose entity's lock is held, release the lock, and answer once it is saved."""
        assert cell.lock is not None
        name, digest = identity
        try:
            if name not in cell.holding.receipts.answers:
                await self._before_turn(message, cell, target)
            # Read the receipt only now: a cancellation does not wait for the lock.
            first = cell.holding.receipts.answers.get(name)
            if first is None:
                effect, reply = await self._run(message, cell, target, name, run, msgpack=msgpack)
                if name:
                    until_ms = self._receipt_until_ms(message, call)
                    effect.receipts = [(name, reply, until_ms)]
                    if digest:
                        effect.receipts.append((arguments_id(name), digest, until_ms))
                outcome = self.committer.add(effect)
                if run is not None:
                    # Its callers may leave. Evicting the entity now would reload an older state.
                    self.memory.enter(cell.holding, cell.id)
                    effect.outcome().add_done_callback(lambda _: self.memory.leave(cell))
        finally:
            cell.lock.release()
        if first is None:
            return _concluded(await outcome, effect, reply, msgpack=msgpack)
        self._check_arguments(message, cell, call, name, digest)
        return await self._repeated(cell, first, msgpack=msgpack)

    def _check_arguments(
        self, message: Message, cell: Cell, call: wire.Call, name: bytes, digest: bytes
    ) -> None:
        """Count a repeated id with other arguments. The call route refuses it; others log it."""
        first = cell.holding.receipts.answers.get(arguments_id(name), digest)
        self._compare_arguments(message, cell, call, first, digest)

    def _compare_arguments(
        self, message: Message, cell: Cell, call: wire.Call, first: bytes, digest: bytes
    ) -> None:
        if first == digest or len(first) != len(digest):
            return
        self.common.counts.reused_ids += 1
        text = f"call_id {call.id!r} of {call.call} for {cell.id[1]!r} was reused with other"
        if entity_calls.ROUTE_HEADER in message.headers and not call.depth:
            raise RefusedError(f"{text} arguments: use a new id", entity_calls.CONFLICT)
        self.common.warn(
            f"call_id of {call.call}",
            f"{text} arguments: the call did not run and got the first call's answer; use a new id",
        )

    async def _repeated(self, cell: Cell, first: bytes, *, msgpack: bool) -> bytes:
        self.common.counts.repeats += 1
        await _until_saved(cell)
        return as_asked(first, msgpack=msgpack)

    async def _before_turn(self, message: Message, cell: Cell, target: Target) -> None:
        self._check_room_for_receipt()
        if target.method.streams:  # its chunks must not show a state that may be lost
            await _until_saved(cell)
        await self._prepare(message, cell, target.kind)

    async def _run(
        self,
        message: Message,
        cell: Cell,
        target: Target,
        name: bytes,
        run: Run | None,
        *,
        msgpack: bool,
    ) -> tuple[Effect, bytes]:
        effect, on_chunk = Effect(cell), None if run is None else run.add
        try:
            reply = await self.turns.turn(
                effect, target, msgpack=msgpack, name=name, on_chunk=on_chunk
            )
            if run is not None:
                reply = join_chunks(run.chunks)
        except asyncio.CancelledError:
            self.common.warn_if_cut_off(message, target.method.title, cell.id[1])
            raise
        except EntityError as error:
            reply = error_answer(error, msgpack=msgpack)
        effect.size_bytes += len(reply) + limits.ROW_BYTES
        return effect, reply

    async def _prepare(self, message: Message, cell: Cell, kind: ServedKind) -> None:
        """Load the entity; raise GiveBack if the turn must not begin any more."""
        if not cell.state and not message.ending and message.remaining:
            await self.memory.load(cell, kind)
        await self._until_leased(message, cell)
        if self.committer.failure:
            raise GiveBack(self.committer.failure, after=limits.GIVE_BACK_S)

    async def _until_leased(self, message: Message, cell: Cell) -> None:
        """Wait until the worker has a lease; raise GiveBack on a move or at the deadline."""
        # The message waits here to keep its place: if given back, it could be overtaken.
        while not (self.has_lease() or message.ending) and message.remaining:  # noqa: ASYNC110 - three causes
            await asyncio.sleep(limits.LEASE_PAUSE_S)
        if message.ending or cell.holding.dropped or not message.remaining:
            raise GiveBack("the call was still waiting for its entity")

    def _receipt_until_ms(self, message: Message, call: wire.Call) -> int:
        left_ms = max(message.remaining * 1000, call.until_ms - time.time() * 1000)
        longer_ms = limits.RECEIPT_MS_MIN if call.generated else self.remember_ms
        return self.common.now_ms() + int(min(left_ms, TIMEOUT_MS_MAX)) + longer_ms

    async def _cancel(
        self, message: Message, cell: Cell, call: wire.Call, *, msgpack: bool
    ) -> bytes:
        """Make `Cancelled` the answer of a call, unless it has one; return whether that is so."""
        name = receipt_id(message.key, call)
        while cell.turn is not None and cell.turn.name == name:
            await interrupt(cell.turn)
        reply = cell.holding.receipts.answers.get(name)
        if reply is None:
            self._check_room_for_receipt()
            reply = error_answer(Cancelled(), msgpack=True)
            receipt = (name, reply, self._receipt_until_ms(message, call))
            self.committer.add(Effect(cell, receipts=[receipt], size_bytes=limits.ROW_BYTES))
        # A commit with an unknown outcome drops the holding, so the repeat reads what was saved.
        await _until_saved(cell)
        return answer(msgpack=msgpack, ok=is_cancellation(reply))

    def _check_room_for_receipt(self) -> None:
        if self.common.counts.receipt_bytes > limits.RECEIPTS_BYTES_MAX:
            raise BusyError("the worker's memory for receipts is full: shorten remember_calls")

    # -- generators

    async def _chunks(
        self, message: Message, key: str, call: wire.Call, target: Target, *, msgpack: bool
    ) -> AsyncGenerator[bytes, None]:
        """Yield each chunk of a generator as an answer, and last an answer that is no success."""
        cell = self.memory.enter(self.holdings.of(message.partition), (target.kind.name, key))
        read = self._subscribe if target.method.shared else self._follow_run
        try:
            async with aclosing(read(message, cell, call, target, msgpack=msgpack)) as chunks:
                async for chunk in chunks:
                    yield chunk
        except (BusyError, NewerStateError) as error:
            self.common.counts.busy += 1
            yield answer(msgpack=msgpack, busy=str(error))
        except RefusedError as error:
            yield _refusal(message, error, msgpack=msgpack)
        finally:
            self.memory.leave(cell)

    @asynccontextmanager
    async def _joined(
        self, message: Message, cell: Cell, call: wire.Call, target: Target, *, msgpack: bool
    ) -> AsyncIterator[Run | bytes]:
        """Yield the run of a generator turn, or its answer if it has finished."""
        name, digest = identity_of(message.key, call, target, msgpack=msgpack)
        if first := cell.holding.receipts.answers.get(name):
            self._check_arguments(message, cell, call, name, digest)
            yield await self._repeated(cell, first, msgpack=msgpack)
            return
        locked = functools.partial(self._locked, message, cell, call, target, (name, digest))
        async with self._runs.joined(
            cell, name, digest, lambda x: locked(x, msgpack=msgpack)
        ) as run:
            self._compare_arguments(message, cell, call, run.digest, digest)
            yield run

    async def _whole_run(
        self, message: Message, cell: Cell, call: wire.Call, target: Target, *, msgpack: bool
    ) -> bytes:
        async with self._joined(message, cell, call, target, msgpack=msgpack) as run:
            return as_asked(run if isinstance(run, bytes) else await run.reply(), msgpack=msgpack)

    async def _follow_run(
        self, message: Message, cell: Cell, call: wire.Call, target: Target, *, msgpack: bool
    ) -> AsyncGenerator[bytes, None]:
        async with self._joined(message, cell, call, target, msgpack=msgpack) as run:
            if isinstance(run, bytes):
                for chunk in split_chunks(run):
                    yield chunk
                return
            async with aclosing(run.read(msgpack=msgpack)) as chunks:
                async for chunk in chunks:
                    yield chunk

    async def _subscribe(
        self, message: Message, cell: Cell, call: wire.Call, target: Target, *, msgpack: bool
    ) -> AsyncGenerator[bytes, None]:
        async def until_readable() -> None:
            await _until_saved(cell)
            await self._until_leased(message, cell)

        with self._subscriptions.slot(cell):
            if not cell.state:
                await self.memory.load(cell, target.kind)
            yield b""  # confirms the subscription, whose first chunk may take long
            states = saved_states(cell, until_readable)
            shared = SharedCall(call, cell.id[1], message.remaining, lambda: None)
            watch = self.turns.code.watch(cell, states, target, shared, msgpack=msgpack)
            try:
                async with aclosing(states), aclosing(watch):
                    async for chunk in watch:
                        yield chunk
            except GiveBack as request:
                yield answer(msgpack=msgpack, unknown=f"subscribe again: {request}")

    # -- reminders and tells

    async def _due(self, message: Message, cell: Cell) -> bytes:
        runner = DueRunner(self.common, self.committer, self._run_due, message, cell)
        # A reminder or tell whose result the store rejected stays stored and is loaded again at
        # once. Remember the reason, so that its next run postpones it.
        for row, why in await runner.run():
            if len(self._refused) >= limits.DUE_ENTITIES_MAX:
                self._refused.clear()
            self._refused[row[:3]] = why
        return b""

    async def _run_due(self, message: Message, cell: Cell, row: Due) -> Effect:
        plan: wire.Plan = wire.PLANS.unpack(row.call)
        effect = Effect(cell, size_bytes=len(row.call) + limits.ROW_BYTES)
        try:
            missed, following = plan.tick(self.common.now_ms())
            effect.due[row[:3]] = _moved(row, following, following.at_ms) if following else None
            if row[:3] in self._refused:
                raise StoreRefusedError(self._refused.pop(row[:3]))  # noqa: TRY301 - as if it ran
            target = target_of(
                self.kinds, row.kind, plan.name, plan.unwrapped(), msgpack=plan.msgpack
            )
            await self._prepare(message, cell, target.kind)
            await self.turns.turn(effect, target, missed_ticks=missed)
        except GiveBack:
            raise
        except asyncio.CancelledError:
            self.common.warn_if_cut_off(message, f"{row.kind}.{plan.name}", row.key)
            raise
        except Exception as error:  # noqa: BLE001 - whatever the application raises
            self.common.counts.due_failures += 1
            text = f"the reminder or tell {row.kind}.{plan.name} of {row.key!r} failed"
            if not isinstance(error, EntityError):
                pause_ms = limits.DUE_RETRY_MS << min(plan.failures, limits.DUE_RETRY_DOUBLINGS)
                plan.failures += 1
                effect.due[row[:3]] = _moved(row, plan, self.common.now_ms() + pause_ms)
                text += f" and runs again in {pause_ms / 1000:g} s"
            self.common.warn(f"{row.kind}.{plan.name}", text, error)
        return effect

    # -- shared calls

    async def _shared(
        self, message: Message, cell: Cell, call: wire.Call, target: Target, *, msgpack: bool
    ) -> bytes:
        if self._shared_count >= limits.PLACES * (call.depth + 1):
            raise BusyError(f"{self._shared_count} shared calls run at this worker already")
        self._shared_count += 1
        try:
            if not cell.state:
                await self.memory.load(cell, target.kind)
            state = cell.state
            await _until_saved(cell)
            await self._until_leased(message, cell)
            with shared_slot(cell, call.depth):
                return await self._run_shared(message, cell, state, call, target, msgpack=msgpack)
        finally:
            self._shared_count -= 1

    async def _run_shared(
        self,
        message: Message,
        cell: Cell,
        state: bytes,
        call: wire.Call,
        target: Target,
        *,
        msgpack: bool,
    ) -> bytes:
        """Run a shared method. Once it calls entities, a move interrupts it.

        Its calls may be waiting for that move, which would otherwise wait for them.
        """
        timeout_s = min(message.remaining, TIMEOUT_MS_MAX / 1000)
        limit = asyncio.timeout(timeout_s)
        watch: list[asyncio.Task[None]] = []

        async def end_at_move() -> None:
            await message.until_ending()
            if not limit.expired():
                limit.reschedule(0)

        shared = SharedCall(
            call, cell.id[1], timeout_s, lambda: watch.append(self.common.spawn(end_at_move()))
        )
        try:
            async with limit:
                return await self.turns.code.shared(cell, state, target, shared, msgpack=msgpack)
        # A timeout may also surface as CancelledError before Python 3.13.
        except (TimeoutError, asyncio.CancelledError):
            if not limit.expired():
                raise
            return answer(
                msgpack=msgpack, unknown=f"a move or its deadline interrupted {call.call}"
            )
        finally:
            for task in watch:
                task.cancel()


async def _until_saved(cell: Cell) -> None:
    """Wait until the entity's current state is saved; raise GiveBack if saving fails."""
    if cell.unsaved is not None:
        await cell.unsaved.outcome()
    if cell.holding.dropped:
        raise GiveBack("the state that the call read was not saved")


def _refusal(message: Message, error: Exception, *, msgpack: bool) -> bytes:
    text = str(error)[:ERROR_TEXT_CHARS_MAX]
    if isinstance(error, RefusedError) and entity_calls.ROUTE_HEADER in message.headers:
        return answer(msgpack=msgpack, refused=text, code=error.code)
    return answer(msgpack=msgpack, refused=text)


def _concluded(outcome: Outcome, effect: Effect, reply: bytes, *, msgpack: bool) -> bytes:
    if outcome is Outcome.SAVED:
        return reply
    if outcome is Outcome.UNKNOWN:
        return answer(msgpack=msgpack, unknown=effect.why)
    if outcome is Outcome.REFUSED:
        raise StoreRefusedError(effect.why)
    raise GiveBack(effect.why)


def _moved(row: Due, plan: wire.Plan, at_ms: int) -> Due:
    return row._replace(at_ms=at_ms, call=wire.pack(plan))
