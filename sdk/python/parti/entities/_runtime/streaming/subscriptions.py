"""Subscriptions: shared generators, which see the saved states of an entity one after the other."""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterator
from typing import Self

from xxhash import xxh3_64_hexdigest

from parti.entities import _limits as limits
from parti.entities._model.logs import NO_LOGS, Logs
from parti.entities._model.wire import pack
from parti.entities._runtime.admission import BusyError, HeldCredits
from parti.entities._runtime.map_changes import MapChanges
from parti.entities._runtime.records import LoadedEntity


class Subscriptions:
    """Counts a worker's subscriptions, each of which occupies a message for a long time."""

    def __init__(self, held: HeldCredits) -> None:
        self._held = held
        self._count = 0

    @contextlib.contextmanager
    def slot(self, loaded: LoadedEntity, depth: int, *, fan_out: bool) -> Iterator[None]:
        """Count a subscription to an entity; raise BusyError above a limit."""
        held = loaded.held
        if self._count >= limits.SUBSCRIPTIONS_MAX:
            raise BusyError(_refusal("worker", self._count, fan_out=fan_out))
        if held.subscriptions >= limits.SUBSCRIPTIONS_PER_PARTITION_MAX:
            raise BusyError(_refusal("partition", held.subscriptions, fan_out=fan_out))
        self._held.take(loaded, depth)
        self._add(loaded, 1)
        try:
            yield
        finally:
            self._add(loaded, -1)
            self._held.give_back(loaded)

    def _add(self, loaded: LoadedEntity, count: int) -> None:
        self._count += count
        loaded.held.subscriptions += count
        loaded.subscriptions += count


def _refusal(scope: str, count: int, *, fan_out: bool) -> str:
    remedy = "let viewers share one, in Python with @parti.shared(fan_out=True)"
    if fan_out:
        remedy = (
            "viewers share one only in a Python client, and if their key, arguments and headers "
            "are equal, so send nothing that differs between users, and filter the shared state"
        )
    return f"this {scope} has {count} subscriptions already, which is its limit: {remedy}"


class SavedStates:
    """Iterates over a loaded entity's state, and then the latest one after each change.

    `until_readable` must wait until the current state is saved, or raise. `logs` gets the bounds
    that were saved with each state.
    """

    def __init__(
        self,
        loaded: LoadedEntity,
        until_readable: Callable[[], Awaitable[None]],
        logs: Logs | None,
        changes: MapChanges,
    ) -> None:
        self._changes = changes
        self._logs = logs
        self._bounds = NO_LOGS
        self._loaded = loaded
        self._until_readable = until_readable
        self._state = b""
        # A hash of the last state. It lets a subscriber that comes back see whether it missed one.
        self.revision = ""

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> bytes:
        loaded = self._loaded
        while (loaded.state, loaded.logs) == (
            self._state,
            self._bounds,
        ) and not loaded.held.dropped:
            loaded.changed = loaded.changed or asyncio.Event()
            await loaded.changed.wait()
        state, self._bounds = loaded.state, loaded.logs
        position = 0 if self._logs is None else self._changes.position(loaded)
        await self._until_readable()
        if self._logs is not None:
            self._logs.advance(self._bounds, position)
        bounds = pack(sorted(self._bounds.items())) if self._bounds else b""
        self._state, self.revision = state, xxh3_64_hexdigest(state + bounds)
        return state
