"""The caller's proxy for an entity. It sends each call until it is answered or times out.

Every call has an id, so sending it again is safe whatever happened to an earlier attempt.
"""

from __future__ import annotations

import asyncio
import functools
import hashlib
import os
import random
import time
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Coroutine, Iterator
from contextlib import aclosing
from datetime import timedelta
from typing import Any, NoReturn, Protocol, TypeVar

import msgspec

from parti._arguments import as_text, send_timeout
from parti._errors import Executed, NotExecuted, PartiError, Reason, UnknownOutcome
from parti._limits import TIMEOUT_MS_MAX
from parti._sending.pending import LOST_ON_THE_WAY
from parti._values import Reply
from parti.entities import _limits as limits
from parti.entities._model import activity
from parti.entities._model.answers import ANSWERS, Answer
from parti.entities._model.kinds import kind_for
from parti.entities._model.methods import Method
from parti.entities._model.values.codec import warn_once
from parti.entities._model.wire import ANY, Call, entity_key, is_msgpack, pack
from parti_common.formats.entity_calls import CANCEL_SUFFIX

Send = Callable[..., Awaitable[Reply]]  # the signature of `Client.send`
Stream = Callable[..., AsyncIterator[bytes]]  # that of `Client.stream`; the result has `aclose`
T = TypeVar("T")

# A subscription that ends with one of these reasons is made again.
_INTERRUPTIONS = LOST_ON_THE_WAY | {Reason.CANCELLED, Reason.DEADLINE_EXCEEDED}


class Sender(Protocol):
    """Sends the messages of a proxy, as a `Client` does."""

    @property
    def send(self) -> Send: ...
    @property
    def stream(self) -> Stream: ...


class Blocker(Protocol):
    """Runs coroutines and generators for a blocking caller."""

    def call(self, work: Coroutine[Any, Any, T], /) -> T: ...
    def iterate(self, stream: AsyncGenerator[T, None], /) -> Iterator[T]: ...


class Proxy:
    """A client-side handle for calling one entity. With `block`, its methods are synchronous."""

    __slots__ = ("_block", "_call_id", "_key", "_kind", "_sender", "_timeout_s")

    def __init__(
        self,
        sender: Sender,
        kind: Any,
        key: str,
        call_id: str | None,
        timeout: float | timedelta,
        block: Blocker | None = None,
    ) -> None:
        self._sender = sender
        self._kind = kind_for(kind)
        self._key = entity_key(key)
        self._call_id = "" if call_id is None else as_text(call_id, "call_id")
        self._timeout_s = send_timeout(timeout)
        self._block = block

    def __repr__(self) -> str:
        return f"<{self._kind.name} {self._key!r}>"

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):
            raise AttributeError(name)
        if name == "key":
            return self._key
        method = self._kind.methods.get(name)
        if method is None:
            text = "only its public async methods can be called; its fields stay at its owner"
            text = self._kind.unreachable.get(name, text)
            raise AttributeError(f"{self._kind.name}.{name} cannot be reached from here: {text}")
        call: Any = functools.partial(self._stream if method.streams else self._call, method)
        if self._block is None:
            return call
        block = self._block.iterate if method.streams else self._block.call
        return lambda *args, **kwargs: block(call(*args, **kwargs))

    async def _call(self, method: Method, /, *args: object, **kwargs: object) -> Any:
        by_position, by_name, exact = method.write(args, kwargs)
        call = Call(method.title, by_position, by_name, exact=exact)
        outer = activity.current()
        if isinstance(outer, activity.Turn):
            await _until_turn_ends(outer, call)
        self._identify(call, outer)
        try:
            answer, msgpack = await self._ask(pack(call), self._attempt)
            if answer.error is None:
                return method.result.receive(answer.ok, answer.exact, msgpack=msgpack)
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            _unreadable(call, error)
        raise answer.raised(self._kind.cls)

    async def _stream(
        self, method: Method, /, *args: object, **kwargs: object
    ) -> AsyncGenerator[Any, None]:
        """Yield the chunks of a generator. Closing this generator cancels that one."""
        by_position, by_name, exact = method.write(args, kwargs)
        call = Call(method.title, by_position, by_name, exact=exact, stream=True)
        outer = activity.current()
        if isinstance(outer, activity.Turn):
            await _until_turn_ends(outer, call)
        self._identify(call, outer)
        try:
            async with aclosing(
                self._subscribe(call) if method.shared else self._run(call)
            ) as each:
                async for answer, msgpack in each:
                    if answer.error is not None:
                        raise answer.raised(self._kind.cls)
                    yield method.result.receive(answer.ok, answer.exact, msgpack=msgpack)
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            _unreadable(call, error)

    async def _run(self, call: Call) -> AsyncGenerator[tuple[Answer, bool], None]:
        """Yield a generator turn's answers. It is repeated only until its first chunk, because
        another run may produce other chunks.
        """
        async with aclosing(_Reading(self._sender.stream, self._key)) as reading:
            answer, msgpack = await self._ask(pack(call), reading.open)
            while answer.ok or answer.error:
                yield answer, msgpack
                answer, msgpack = await reading.next()
        if why := answer.unknown or answer.busy or answer.refused:
            text = f"{call.call} was interrupted, repeat it under its id: {why}"
            raise UnknownOutcome(text, Reason.WORKER_LOST)

    async def _subscribe(self, call: Call) -> AsyncGenerator[tuple[Answer, bool], None]:
        """Yield a shared generator's answers, and call it again when it is interrupted."""
        last, pause_s = None, limits.BUSY_PAUSE_S
        async with aclosing(_Reading(self._sender.stream, self._key, endless=True)) as reading:
            while True:
                answer, msgpack = await self._ask(pack(call), reading.open)
                if not (answer.ok or answer.error):  # the confirmation
                    answer, msgpack = await reading.next()
                # Each subscription begins with the latest state, which the caller may have seen.
                if answer == last:
                    answer, msgpack = await reading.next()
                while answer.ok or answer.error:
                    yield answer, msgpack
                    last, pause_s = answer, limits.BUSY_PAUSE_S
                    answer, msgpack = await reading.next()
                if answer.refused:
                    raise NotExecuted(answer.refused, Reason.INVALID_ARGUMENT)
                if not (answer.unknown or answer.busy):
                    return
                await asyncio.sleep(pause_s)
                pause_s = min(2 * pause_s, limits.BUSY_PAUSE_S_MAX)
                call.until_ms = int((time.time() + self._timeout_s) * 1000)

    def _identify(self, call: Call, outer: object) -> None:
        """Set a call's deadline and id."""
        call.until_ms = int((time.time() + self._timeout_s) * 1000)
        call.id = self._call_id
        if isinstance(outer, activity.SharedCall):
            _derive(call, self._key, outer)
        if not call.id:
            call.id, call.generated = os.urandom(12).hex(), True

    async def _ask(
        self, payload: bytes, attempt: Callable[[bytes, float], Awaitable[tuple[Answer, bool]]]
    ) -> tuple[Answer, bool]:
        left_s, pause_s, doubt = self._timeout_s, limits.BUSY_PAUSE_S, ""
        deadline = time.monotonic() + left_s
        try:
            while True:
                answer, msgpack = await attempt(payload, left_s)
                if not (answer.busy or answer.unknown or answer.refused):
                    return answer, msgpack
                doubt = answer.unknown or doubt
                left_s = await _pause(answer, pause_s, deadline)
                pause_s = min(2 * pause_s, limits.BUSY_PAUSE_S_MAX)
        except NotExecuted as error:
            if doubt:
                raise UnknownOutcome(f"{doubt}; then: {error.message}", error.reason) from None
            raise
        except RuntimeError as error:  # the client was closed
            if doubt:
                raise UnknownOutcome(f"{doubt}; then: {error}", Reason.CONNECTION_LOST) from None
            raise

    async def _attempt(self, payload: bytes, left_s: float) -> tuple[Answer, bool]:
        # Not `idempotent`: the client and the sidecar would retry on their own, and a "busy"
        # or "refused" for their retry would hide that the first copy may have run.
        try:
            reply = await self._sender.send(key=self._key, payload=payload, timeout=left_s)
        except UnknownOutcome as error:
            if error.reason not in LOST_ON_THE_WAY:
                raise
            return Answer(unknown=error.message or error.reason.name), True
        msgpack = is_msgpack(reply.payload)
        return ANSWERS.read(reply.payload, msgpack=msgpack), msgpack


class _Reading:
    """Reads the answers of one streamed attempt after the other. An empty answer marks the end.

    If it is `endless`, the timeout only applies until the worker confirms the subscription.
    """

    def __init__(self, stream: Stream, key: str, *, endless: bool = False) -> None:
        self._stream = stream
        self._key = key
        self._endless = endless
        self._chunks: Any = None

    async def open(self, payload: bytes, left_s: float) -> tuple[Answer, bool]:
        """Make an attempt and return its first answer."""
        await self.aclose()
        timeout_s = TIMEOUT_MS_MAX / 1000 if self._endless else left_s
        self._chunks = self._stream(key=self._key, payload=payload, timeout=timeout_s)
        try:
            async with asyncio.timeout(left_s if self._endless else None):
                return await self.next()
        except TimeoutError:
            text = "the subscription was not confirmed within the timeout"
            raise UnknownOutcome(text, Reason.DEADLINE_EXCEEDED) from None

    async def next(self) -> tuple[Answer, bool]:
        """Return the attempt's next answer."""
        try:
            chunk = await anext(self._chunks, b"")
        except UnknownOutcome as error:
            if error.reason not in (_INTERRUPTIONS if self._endless else LOST_ON_THE_WAY):
                raise
            return Answer(unknown=error.message or error.reason.name), True
        msgpack = is_msgpack(chunk)
        return ANSWERS.read(chunk, msgpack=msgpack) if chunk else Answer(), msgpack

    async def aclose(self) -> None:
        if self._chunks is not None:
            await self._chunks.aclose()


async def cancel(
    sender: Sender,
    method: object,
    key: str,
    call_id: str,
    timeout: float | timedelta,  # noqa: ASYNC109 - sent to the owner
) -> bool:
    """Implement `Client.cancel`."""
    owner, name = getattr(method, "declared", (None, ""))
    if owner is None:
        raise TypeError(f"name a public async method by its class, as Chat.reply, not {method!r}")
    if not as_text(call_id, "call_id"):
        raise ValueError("the call_id of the call to cancel is empty")
    proxy = Proxy(sender, owner, key, call_id, timeout)
    call = Call(f"{kind_for(owner).name}.{name}{CANCEL_SUFFIX}")
    proxy._identify(call, None)  # noqa: SLF001 - public names of a proxy are the entity's methods
    answer, msgpack = await proxy._ask(pack(call), proxy._attempt)  # noqa: SLF001
    return bool(ANY.read(answer.ok, msgpack=msgpack))


def _unreadable(call: Call, error: Exception) -> NoReturn:
    text = (
        f"the reply to {call.call} cannot be read ({error}): "
        "is the worker an EntityWorker, with the same version of this class?"
    )
    raise PartiError(text, Reason.INVALID_ARGUMENT, Executed.YES) from None


async def _until_turn_ends(turn: activity.Turn, call: Call) -> None:
    """Delay a call from a task until the turn that started the task has ended.

    Raises RuntimeError if the turn itself waits for the call, which could deadlock. That is assumed
    after a while for a task that consists of the call alone, as `asyncio.gather` creates them.
    """
    text = (
        f"the turn {turn.title} cannot wait for {call.call}: "
        f"use self.tell({call.call}, key, ...), or call it from a @parti.shared method"
    )
    task, loop = turn.task, asyncio.get_running_loop()
    if task is None or task is asyncio.current_task() or task.get_loop() is not loop:
        raise RuntimeError(text)
    try:
        async with asyncio.timeout(limits.AWAITED_CALL_S):
            await turn.until_ended()
    except TimeoutError:
        if activity.TASK_OWNER.get() is None:
            turn.awaited_call = True
            raise RuntimeError(text) from None
        warn_once(f"a task waits for the end of {turn.title}, which may be waiting for it; {text}")
        await turn.until_ended()
    if turn.awaited_call and activity.TASK_OWNER.get() is None:
        # Raise when the turn ends, so that the other calls of a failed `gather` do not keep
        # running.
        raise RuntimeError(text)


async def _pause(answer: Answer, pause_s: float, deadline: float) -> float:
    """Wait before the next attempt and return the time left for it; raise if there is none."""
    if answer.refused:
        raise NotExecuted(answer.refused, Reason.INVALID_ARGUMENT)
    pause_s *= random.uniform(0.5, 1.0)  # noqa: S311 - jitter
    await asyncio.sleep(min(pause_s, deadline - time.monotonic()))
    left_s = deadline - time.monotonic()
    if left_s <= 0:
        reason = Reason.OVERLOADED if answer.busy else Reason.DEADLINE_EXCEEDED
        raise NotExecuted(answer.busy or "the call timed out before it was sent again", reason)
    return left_s


def _derive(call: Call, key: str, outer: activity.SharedCall) -> None:
    """Set a nested call's depth, and an id that is the same when the outer call is retried."""
    if not outer.call_counts:
        outer.on_first_call()
    count = outer.call_counts[call.call, key] = outer.call_counts.get((call.call, key), 0) + 1
    call.depth = outer.call.depth + 1
    # Extend the nested call's deadline to the outer call's, whose retry may repeat it until then.
    call.until_ms = max(call.until_ms, outer.call.until_ms)
    if not call.id and outer.call.id != "":
        origin = pack((outer.call.call, outer.key, str(outer.call.id), count))
        call.id = hashlib.blake2b(origin, digest_size=16).hexdigest()
        call.generated = outer.call.generated
