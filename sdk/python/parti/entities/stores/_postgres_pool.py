"""The connections of one PostgreSQL store: one that it needs, and spares that it returns.

A server's connections are shared by all workers. A spare is therefore opened only when calls wait,
and kept only while it is used and the server has room. Commits go first, and from two connections
on, the other calls leave one to them.
"""

import asyncio
import logging
import time
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine
from contextvars import Context
from dataclasses import dataclass
from typing import Any, Final

from parti.entities.stores._postgres_session import Session, is_harmless
from parti_common.net.backoff import Backoff, Schedule
from parti_common.tasks import gather, start_task
from parti_common.untraced import untraced

logger = logging.getLogger("parti.entities")

CONNECTIONS_MAX: Final = 4
SPARE_AFTER_S: Final = 0.1  # a call other than a commit waits this long before a spare is opened
SPARE_IDLE_S: Final = 10.0
SPARE_CHECK_S: Final = 2.0  # interval for closing idle spares and checking the server's room
SPARE_RETRIES: Final = Schedule(4_000, 60_000)  # after the server had no room for a spare
CONNECT_RETRIES: Final = Schedule(50, 1_000)  # for the one connection that the store needs
# The longest time for connecting, and for a statement whose caller has left.
SILENCE_S_MAX: Final = 15.0

Work = Callable[[Session], Awaitable[Any]]


@dataclass(slots=True, eq=False)
class _Call:
    work: Work
    is_commit: bool
    result: asyncio.Future[Any]
    since_s: float  # when it began to wait, and later when it began to run
    deadline: asyncio.TimerHandle | None = None  # set once its caller has left


class Pool:
    """Runs work on sessions that `connect` opens. It connects on demand, also after `close`."""

    def __init__(self, connect: Callable[[], Awaitable[Session]]) -> None:
        self._connect = connect
        self._idle: dict[Session, float] = {}  # with the time of the last use, oldest first
        self._running: dict[_Call, Session] = {}
        self._commits: deque[_Call] = deque()
        self._others: deque[_Call] = deque()
        self._tasks: set[asyncio.Task[None]] = set()
        self._opening: asyncio.Task[None] | None = None
        self._checking: asyncio.Task[None] | None = None
        self._timer: asyncio.TimerHandle | None = None  # ends the wait before a new connection
        self._backoff, self._connect_at_s = Backoff(), 0.0
        self._spare_backoff, self._spare_at_s = Backoff(), 0.0

    async def run(self, work: Work, *, is_commit: bool = False) -> Any:
        """Return the result of the work. If this is cancelled, work that has begun continues."""
        loop = asyncio.get_running_loop()
        call = _Call(work, is_commit, loop.create_future(), time.monotonic())
        (self._commits if is_commit else self._others).append(call)
        self._dispatch()
        try:
            return await call.result
        except asyncio.CancelledError:
            # asyncpg would answer a cancellation by waiting for the server, even a silent one.
            if session := self._running.get(call):
                left_s = call.since_s + SILENCE_S_MAX - time.monotonic()
                call.deadline = loop.call_later(left_s, session.connection.terminate)
            raise

    async def close(self) -> None:
        """Close all connections but those for which a caller still waits."""
        tasks = [task for task in (self._opening, self._checking) if task and not task.done()]
        for task in tasks:
            task.cancel()
        await gather(*tasks, return_exceptions=True)
        for call, session in self._running.items():
            if call.result.done():
                session.connection.terminate()
        self._close_idle(keep=0)
        self._connect_at_s = 0.0
        self._dispatch()
        await asyncio.sleep(0)  # sockets close in the next loop iteration

    @property
    def _size(self) -> int:
        return len(self._idle) + len(self._running)

    def _dispatch(self) -> None:
        """Start the waiting calls that may run, and open a connection if others remain."""
        now_s = time.monotonic()
        for session in [one for one in self._idle if one.connection.is_closed()]:
            del self._idle[session]
        if now_s < self._spare_at_s:
            self._close_idle(keep=1)
        while self._idle and _first(self._commits):
            self._start(self._commits.popleft(), now_s)
        while self._idle and _first(self._others) and self._has_room_for_others():
            self._start(self._others.popleft(), now_s)
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        waiting = _first(self._commits) or _first(self._others)
        if waiting is None or _is_running(self._opening) or self._size >= CONNECTIONS_MAX:
            return
        at_s = self._connect_at_s
        if self._size:
            at_s = max(
                self._spare_at_s, 0 if waiting.is_commit else waiting.since_s + SPARE_AFTER_S
            )
        if at_s <= now_s:
            self._opening = self._spawn(self._open())
        else:
            self._timer = asyncio.get_running_loop().call_later(at_s - now_s, self._dispatch)

    def _has_room_for_others(self) -> bool:
        return sum(not call.is_commit for call in self._running) < max(1, self._size - 1)

    def _start(self, call: _Call, now_s: float) -> None:
        call.since_s = now_s
        session = self._running[call] = self._idle.popitem()[0]
        self._spawn(self._execute(call, session))

    async def _execute(self, call: _Call, session: Session) -> None:
        """Run a call. After a failure, close all free connections, to find a new primary."""
        usable = False
        try:
            result = await call.work(session)
        except Exception as error:  # noqa: BLE001 - raised to the caller
            usable = is_harmless(error)
            _fail(call, error)
        else:
            usable = True
            if not call.result.done():
                call.result.set_result(result)
        finally:
            call.result.cancel()  # has an effect only if this task was cancelled
            if call.deadline is not None:
                call.deadline.cancel()
            del self._running[call]
            self._idle[session] = time.monotonic()
            if not usable:
                self._close_idle(keep=0)
        self._dispatch()

    async def _open(self) -> None:
        """Add a connection. If the store has none and gets none, fail all waiting calls."""
        try:
            async with asyncio.timeout(SILENCE_S_MAX):
                session = await self._connect()
                has_room = not self._size or await session.guarded(session.has_room())
        except Exception as error:  # noqa: BLE001 - raised to the callers, or logged
            self._failed_to_open(error)
        else:
            self._backoff.reset()
            self._idle[session] = time.monotonic()
            if not has_room:
                self._give_up_spares("the server has few free connections")
            elif self._size > 1 and not _is_running(self._checking):
                self._checking = self._spawn(self._check_spares())
        self._opening = None
        self._dispatch()

    def _failed_to_open(self, error: Exception) -> None:
        if isinstance(error, TimeoutError) and not error.args:
            error = TimeoutError("the server did not accept a connection in time")
        if self._size:
            self._give_up_spares(f"{type(error).__name__}: {error}")
            return
        self._connect_at_s = time.monotonic() + self._backoff.next_s(CONNECT_RETRIES)
        for queue in (self._commits, self._others):
            while queue:
                _fail(queue.popleft(), error)

    async def _check_spares(self) -> None:
        """Close spares that are idle, and all of them when other clients need the server's room."""
        while self._size > 1:
            await asyncio.sleep(SPARE_CHECK_S)
            before_s = time.monotonic() - SPARE_IDLE_S
            used = len(self._running) + sum(at_s > before_s for at_s in self._idle.values())
            self._close_idle(keep=max(1, used))
            if self._size <= 1:
                break
            try:
                async with asyncio.timeout(SILENCE_S_MAX):
                    has_room = await self.run(Session.has_room)
            except Exception:  # noqa: BLE001, S112 - the calls report an outage
                continue
            if has_room:
                self._spare_backoff.reset()
            else:
                self._give_up_spares("the server has few free connections")
                self._dispatch()

    def _give_up_spares(self, why: str) -> None:
        if not self._spare_backoff.failures:
            logger.warning("using only one connection to PostgreSQL for now: %s", why)
        self._spare_at_s = time.monotonic() + self._spare_backoff.next_s(SPARE_RETRIES)

    def _close_idle(self, *, keep: int) -> None:
        """Close idle connections, the oldest first, until `keep` connections remain in all."""
        while self._idle and self._size > keep:
            session = next(iter(self._idle))
            del self._idle[session]
            session.connection.terminate()

    def _spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Start a task in an empty, untraced context, because it serves other callers too."""
        task = untraced(Context()).run(start_task, work, name="parti-postgres")
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task


def _first(queue: deque[_Call]) -> _Call | None:
    """Return the first call of a queue, after dropping those whose callers have left."""
    while queue and queue[0].result.done():
        queue.popleft()
    return queue[0] if queue else None


def _is_running(task: asyncio.Task[None] | None) -> bool:
    return task is not None and not task.done()


def _fail(call: _Call, error: Exception) -> None:
    if not call.result.done():
        call.result.set_exception(error)
