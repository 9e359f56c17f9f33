"""Decides when a call may begin, and limits how many messages one entity occupies.

The worker announces key order, so the sidecars let other keys pass the backlog of a slow entity.
That backlog can therefore wait here, in order.
"""

import asyncio
from collections.abc import Callable, Mapping
from dataclasses import dataclass

from parti._serving.handler import GiveBack
from parti._values import Message, boottime_ms
from parti.entities import _limits as limits
from parti.entities._runtime.code import ServedKind
from parti.entities._runtime.committer import Committer
from parti.entities._runtime.loader import Loader
from parti.entities._runtime.memory import Memory
from parti.entities._runtime.records import HeldPartition, LoadedEntity, until_saved
from parti.entities._runtime.request import Request


class BusyError(Exception):
    """A call limit is reached, so the caller gets the answer "busy" and retries later. Unlike
    `GiveBack`, this completes the message, so that the worker can accept another.
    """


class HeldCredits:
    """Keeps shared calls and subscriptions from holding the credits that their callees need.

    A sidecar delivers a message only while more than twice as many credits are free as its key
    holds, in all kinds together. The other limits do not ensure that if several are reached.
    """

    def __init__(self, partitions: Mapping[int, HeldPartition]) -> None:
        self._partitions = partitions
        self._count = 0
        self._by_key: dict[str, int] = {}
        # Item n is the number of keys with more than n calls, so the length is the highest count.
        self._keys_above: list[int] = []

    def take(self, loaded: LoadedEntity, depth: int) -> None:
        """Count a call, or raise BusyError if it would leave too few credits for deeper calls."""
        key, above = loaded.id[1], self._keys_above
        kept = 2 * len(above) + limits.CREDITS_PER_DEPTH * (limits.DEPTH_MAX + 1 - depth)
        missing = self._count + kept - limits.COMMON_CREDITS
        if missing >= 0 and missing >= self._divided_in_use():
            raise BusyError(
                f"{self._count} shared calls and subscriptions run at this worker already, "
                f"{len(above)} of them for one key"
            )
        calls = self._by_key.get(key, 0)
        self._by_key[key] = calls + 1
        self._count += 1
        loaded.held.held_credits += 1
        if calls < len(above):
            above[calls] += 1
        else:
            above.append(1)

    def give_back(self, loaded: LoadedEntity) -> None:
        """Stop counting a call that has ended."""
        key, above = loaded.id[1], self._keys_above
        calls = self._by_key.pop(key) - 1
        if calls:
            self._by_key[key] = calls
        self._count -= 1
        loaded.held.held_credits -= 1
        above[calls] -= 1
        if not above[calls]:
            above.pop()

    def _divided_in_use(self) -> int:
        """Return how many of the calls use a credit that belongs to their partition."""
        each = limits.DIVIDED_CREDITS // max(1, len(self._partitions))
        return sum(min(held.held_credits, each) for held in self._partitions.values())


@dataclass
class Admission:
    """Holds a call back until its entity is loaded and the worker has a lease."""

    memory: Memory
    loader: Loader
    committer: Committer
    leased_until_ms: Callable[[], int]
    held: HeldCredits

    async def prepare(
        self, message: Message, loaded: LoadedEntity, kind: ServedKind | None
    ) -> None:
        """Load the entity if `kind` is given; raise GiveBack if its turn must not begin now."""
        if kind is not None and not loaded.state and not message.ending and message.remaining:
            await self._load(loaded, kind)
        await self.until_leased(message, loaded)
        if self.committer.failure:
            raise GiveBack(self.committer.failure, after=limits.GIVE_BACK_S)

    def is_prepared(self, request: Request) -> bool:
        """Return whether `prepare` would neither wait nor raise. Asking is much cheaper."""
        loaded = request.loaded
        if not loaded.state or loaded.held.dropped or self.committer.failure:
            return False
        return self._may_begin(request.message)

    async def load(self, request: Request) -> None:
        """Load the entity for a shared method."""
        await self._load(request.loaded, request.target.kind)

    def is_readable(self, request: Request) -> bool:
        """Return whether `until_readable` would neither wait nor raise. Asking is much cheaper."""
        loaded = request.loaded
        is_blocked = loaded.unsaved is not None or loaded.held.dropped
        return not is_blocked and self._may_begin(request.message)

    async def until_readable(self, request: Request) -> None:
        """Wait until a shared method may read the entity's current state, or raise GiveBack."""
        await until_saved(request.loaded)
        await self.until_leased(request.message, request.loaded)

    async def until_leased(self, message: Message, loaded: LoadedEntity) -> None:
        """Wait until the worker has a lease; raise GiveBack on a move or at the deadline."""
        # The message waits here to keep its place: if given back, it could be overtaken.
        while not (self._may_begin(message) or message.ending) and message.remaining:  # noqa: ASYNC110 - three causes
            await asyncio.sleep(limits.LEASE_PAUSE_S)
        if message.ending or loaded.held.dropped or not message.remaining:
            raise GiveBack("the call was still waiting for its entity")

    def _may_begin(self, message: Message) -> bool:
        """Return whether the worker has a lease, and the message has time and no move waits."""
        now_ms = boottime_ms()
        is_late = 0 < message.deadline_ms <= now_ms
        return now_ms < self.leased_until_ms() and not (is_late or message.ending)

    async def _load(self, loaded: LoadedEntity, kind: ServedKind) -> None:
        if (conversion := await self.loader.load(loaded, kind)) is not None:
            self.committer.add(conversion)


async def acquire_turn(request: Request, *, despite_cancellation: bool = False) -> None:
    """Acquire an entity's lock, or raise BusyError if its queue is full.

    Raises ShedError if the call's turn would come too late.
    """
    loaded = request.loaded
    assert loaded.lock is not None
    if not loaded.has_room():
        raise BusyError(f"{limits.CALLS_PER_ENTITY_MAX} calls wait for this entity already")
    await loaded.lock.acquire(request.message, despite_cancellation=despite_cancellation)


def check_shared_room(loaded: LoadedEntity, depth: int, free: int) -> None:
    """Raise BusyError if an entity has too many running shared calls for another.

    The limit grows with the depth, so that callers cannot use up the slots of their callees. An
    entity gets no more slots than its worker has `free`, so that slow ones leave some to others.
    That applies only to the last slots, or an entity's callers could exclude its deeper calls.
    """
    most = limits.SHARED_PER_ENTITY_MAX * (depth + 1)
    if free <= limits.PLACES // 2:
        most = min(most, max(1, free))
    if loaded.shared_calls >= most:
        raise BusyError(f"{loaded.shared_calls} shared calls of this entity are running already")
