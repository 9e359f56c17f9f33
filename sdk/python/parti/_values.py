"""The SDK's public value types: messages, replies, counters and partition locations."""

import asyncio
import enum
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from parti_common.clocks import lease_clock_ns


def boottime_ms() -> int:
    """Read the clock of leases and deadlines, which the sidecar uses too, in milliseconds."""
    return lease_clock_ns() // 1_000_000


class Reply(NamedTuple):
    """What the handler returned, and the epoch it ran under (the fencing token)."""

    payload: bytes
    epoch: int


@dataclass(frozen=True, slots=True)
class Outgoing:
    """One message of `send_many`. Set either `key` or `partition`."""

    payload: bytes | str = b""
    key: bytes | str | None = None
    partition: int | None = None
    headers: Mapping[str, str] | None = None
    idempotent: bool = False


class EpochEnd:
    """Signals that an epoch is ending. All messages of the epoch share one instance."""

    __slots__ = ("_event", "begun", "cut", "tasks")

    def __init__(self, begun: bool = False) -> None:  # noqa: FBT001, FBT002 - as pickle calls it
        self.begun = begun
        self.cut = False  # the epoch's running work is being cancelled
        self.tasks: set[asyncio.Task[Any]] = set()  # work that outlives its message: see `adopt`
        self._event: asyncio.Event | None = None  # created lazily: few epochs are awaited

    def __reduce__(self) -> tuple[Any, ...]:
        """Copy and pickle only the flag; the event belongs to a loop."""
        return EpochEnd, (self.begun,)

    def begin(self) -> None:
        self.begun = True
        if self._event is not None:
            self._event.set()

    def adopt(self, task: asyncio.Task[Any]) -> None:
        """Treat a task as a running handler: the release waits for it, and a cut-off cancels it."""
        self.tasks.add(task)
        task.add_done_callback(self.tasks.discard)
        if self.cut:
            task.get_loop().call_soon(task.cancel)

    def cut_off(self) -> None:
        """Record the cut-off, and cancel the adopted tasks after their first step."""
        self.cut = True
        for task in self.tasks:
            task.get_loop().call_soon(task.cancel)

    async def wait(self) -> None:
        if not self.begun:
            self._event = self._event or asyncio.Event()
            await self._event.wait()


@dataclass(slots=True)
class Message:
    """One message for the handler.

    `epoch` is the partition's fencing token. Store it with the data that the message changes and
    reject writes with a smaller one; then a former owner cannot overwrite its successor. `key` is
    empty if the message was sent by partition. `deadline_ms` is the lease-clock time at which the
    sender stops waiting, or 0 for no deadline.
    """

    partition: int
    epoch: int
    key: bytes = b""
    payload: bytes = b""
    headers: Mapping[str, str] = field(default_factory=dict)
    deadline_ms: int = 0
    id: int = 0
    # The partitions and keys whose handlers wait for this message's reply, for deadlock detection.
    chain: str = field(default="", repr=False, compare=False)
    _end: EpochEnd = field(default_factory=EpochEnd, repr=False, compare=False)
    _timeout_ms: int = field(default=0, init=False, repr=False, compare=False)  # at its arrival

    @property
    def ending(self) -> bool:
        """True when the partition is leaving this worker, and its move waits for this handler.

        A handler that has not begun its work may then raise `GiveBack`.
        """
        return self._end.begun

    async def until_ending(self) -> None:
        """Wait until `ending` is true. Handlers can race this against their own waits."""
        await self._end.wait()

    @property
    def remaining(self) -> float:
        """Seconds until the deadline; never negative, infinite without one."""
        if self.deadline_ms == 0:
            return float("inf")
        left_ms = self.deadline_ms - boottime_ms()
        return left_ms / 1000 if left_ms > 0 else 0.0


def end_of(message: Message) -> EpochEnd:
    """Return the end of a message's epoch, which is not part of the public `Message`."""
    return message._end  # noqa: SLF001 - this module's own class


@dataclass(slots=True)
class WorkerCounts:
    """A worker's counters since it was created."""

    attaches: int = 0  # connections to a sidecar
    handler_failures: int = 0
    callback_failures: int = 0  # prepare, on_assigned or on_revoked raised
    item_failures: int = 0  # the coroutine of a named item raised
    given_back: int = 0  # a handler raised GiveBack


class ClientCounts(NamedTuple):
    """A client's counters since it was opened, and its number of pending messages."""

    connects: int  # connections to a sidecar
    retries: int  # messages sent again
    overloads: int  # messages refused because the client held too many
    unsettled: int  # messages without an outcome now


class Phase(enum.IntEnum):
    """A partition's ownership state: free, owned, or being revoked from its owner."""

    FREE = 0
    OWNED = 1
    REVOKING = 2


@dataclass(frozen=True, slots=True)
class Location:
    """A partition's current owner, epoch and phase."""

    partition: int
    owner: int  # the owning member's id; 0 if there is none
    owner_name: str
    epoch: int
    phase: Phase
    target: int  # the id of the member that it is moving to; 0 if it is not moving
    table_index: int


@dataclass(frozen=True, slots=True)
class TableChange:
    """An update of the partition table. If `whole`, as at first, it lists every partition."""

    table_index: int
    partitions: int
    whole: bool
    changed: tuple[Location, ...]
    member_names: Mapping[int, str]
