"""Which keys a partition holds and who held them before: what a worker needs after a split."""

from __future__ import annotations

import functools
import inspect
from collections.abc import Awaitable, Callable
from concurrent.futures import Executor
from dataclasses import dataclass
from typing import Any, NamedTuple

from parti._keys import partition_of
from parti._serving.handler import Callback, is_async, run_in_thread
from parti_proto import app_pb2


class Ancestor(NamedTuple):
    """A partition that held this one's keys, as one of `partitions`, under epochs below `epoch`.

    Raise its fence to at least `epoch`, never to your own epoch: it still serves other keys.
    """

    partition: int
    epoch: int
    partitions: int


@dataclass(frozen=True, slots=True)
class Lineage:
    """The keys of one epoch of a partition, and where they come from.

    `counts` are the numbers of partitions that these keys have been spread over, oldest first.
    `ancestors` are the other partitions that held them, the parent first.
    """

    partition: int
    counts: tuple[int, ...]
    ancestors: tuple[Ancestor, ...] = ()

    @property
    def partitions(self) -> int:
        """A key belongs here if its hash modulo this number is `partition`."""
        return self.counts[-1]

    def owns(self, key: bytes | str) -> bool:
        """Tell whether messages of this key come to this partition."""
        return partition_of(key, self.partitions) == self.partition


LineageCallback = Callable[[int, int, Lineage], Awaitable[None] | None]
AsyncOnAssigned = Callable[[int, int, Lineage], Awaitable[None]]


def lineage_of(assign: app_pb2.Assign, welcomed_partitions: int) -> Lineage:
    """Read an assignment. A sidecar of 0.1, which never splits, names the count in its welcome."""
    counts = (*assign.former_partitions, assign.partitions or welcomed_partitions)
    ancestors = (Ancestor(one.partition, one.epoch, one.partitions) for one in assign.ancestors)
    return Lineage(assign.partition, counts, tuple(ancestors))


def takes_lineage(callback: Callable[..., object]) -> bool:
    """Go by the name: a third parameter may be a default of the application's own."""
    try:
        return "lineage" in inspect.signature(callback).parameters
    except (TypeError, ValueError):  # some built-in callables have no signature
        return False


def async_on_assigned(
    callback: Callback | LineageCallback | None, threads: Executor
) -> AsyncOnAssigned | None:
    """Return a callback to await, which passes the lineage on if the application asks for it."""
    if callback is None:
        return None
    given: Callable[..., Any] = callback
    wanted, plain = takes_lineage(callback), not is_async(callback)

    async def on_assigned(partition: int, epoch: int, lineage: Lineage) -> None:
        more = {"lineage": lineage} if wanted else {}
        call = functools.partial(given, partition, epoch, **more)
        await (run_in_thread(threads, call, cancellable=False) if plain else call())

    return on_assigned
