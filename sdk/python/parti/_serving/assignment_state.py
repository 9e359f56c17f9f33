"""The state of one epoch of one partition at a worker, and of its lanes and their runners."""

import asyncio
import enum
from collections import deque
from contextvars import Context
from typing import Any, Final, Literal

from parti._serving.lineage import Lineage
from parti._serving.memory import ArrivingMemory
from parti._serving.outbox import Outbox
from parti._values import EpochEnd, Message
from parti_common.formats import chains
from parti_common.overload import Backlog

Concurrency = Literal["partition", "key", "free"]


class State(enum.Enum):
    """The life cycle of an assignment. `_TRANSITIONS` lists the legal changes."""

    STARTING = "starting"  # waiting for the previous epoch and for `on_assigned`
    SERVING = "serving"  # `Started` was sent; messages are accepted
    DRAINING = "draining"  # revoked: running handlers finish, nothing new starts
    CUT_OFF = "cut off"  # running handlers are cancelled
    RELEASED = "released"  # nothing runs any more; `Released` was sent


SERVING: Final = State.SERVING  # compared for every message; a member lookup on an enum is slow
_TRANSITIONS: Final[dict[State, tuple[State, ...]]] = {
    State.STARTING: (State.SERVING, State.DRAINING, State.CUT_OFF),
    State.SERVING: (State.DRAINING, State.CUT_OFF),
    State.DRAINING: (State.CUT_OFF, State.RELEASED),
    State.CUT_OFF: (State.RELEASED,),
    State.RELEASED: (),
}


class Assignment:
    """One epoch of one partition at this worker."""

    __slots__ = (
        "arriving",
        "assigned",
        "end",
        "epoch",
        "error",
        "gone",
        "idle",
        "lanes",
        "lineage",
        "memory",
        "open_count",
        "outbox",
        "partition",
        "partition_tasks",
        "predecessor",
        "starting",
        "state",
    )

    def __init__(self, lineage: Lineage, epoch: int, outbox: Outbox) -> None:
        self.partition = lineage.partition
        self.lineage = lineage
        self.epoch = epoch
        self.outbox = outbox
        self.state = State.STARTING
        # Signals to handlers that this worker's ownership of the partition is ending.
        self.end = EpochEnd()
        self.lanes: dict[bytes | int | None, Lane] = {}  # only lanes that hold messages
        self.open_count = 0  # messages delivered and not answered
        # Whether `on_assigned` has returned, so that `on_revoked` must be called. This is separate
        # from the state, because a callback in a thread may return in any state.
        self.assigned = False
        self.error = ""  # the error that `on_assigned` raised
        self.arriving: ArrivingMemory | None = None  # the previous epoch's memory, if it follows
        self.memory: bytes | None = None  # what `on_revoked` returned for the next epoch
        # The task that waits for the partition's previous epoch to end and then runs `on_assigned`.
        self.starting: asyncio.Task[None] | None = None
        self.partition_tasks: tuple[asyncio.Task[None], ...] = ()
        self.predecessor: Assignment | None = None
        self.idle: asyncio.Future[None] | None = None
        self.gone: asyncio.Future[None] | None = None

    @property
    def ending(self) -> bool:
        """Whether the epoch was revoked, cut off or released: no more work may start."""
        return self.state is not SERVING and self.state is not State.STARTING

    @property
    def cut(self) -> bool:
        """Whether the epoch was cut off, so that its running handlers are being cancelled."""
        return self.state is State.CUT_OFF

    @property
    def released(self) -> bool:
        """Whether all work of the epoch has finished and the sidecar was notified."""
        return self.state is State.RELEASED

    def enter(self, state: State) -> None:
        """Change the state. An illegal transition is a bug and raises AssertionError."""
        assert state in _TRANSITIONS[self.state], f"{self.state} cannot become {state}"
        self.state = state

    def chain(self) -> str:
        """Return the deadlock-detection header for a callback, which blocks the whole partition."""
        return chains.link_of(self.partition)

    def count_answered(self) -> None:
        """Count an open message as answered, and wake `wait_idle` if it was the last."""
        self.open_count -= 1
        if self.idle is not None and self.open_count == 0 and not self.idle.done():
            self.idle.set_result(None)

    async def wait_idle(self) -> None:
        """Wait until every delivered message is answered."""
        if self.open_count:
            self.idle = asyncio.get_running_loop().create_future()
            await self.idle

    async def wait_released(self) -> None:
        """Wait until nothing of this epoch runs or will run."""
        if self.released:
            return
        if self.gone is None:
            self.gone = asyncio.get_running_loop().create_future()
        await asyncio.wait({self.gone})


class Lane:
    """A queue of messages that run one after the other."""

    __slots__ = (
        "assignment",
        "backlog",
        "began_ms",
        "counted_to_s",
        "message",
        "name",
        "queue",
        "runner",
        "scheduled",
        "suspended",
    )

    def __init__(self, assignment: Assignment, name: Any) -> None:
        self.assignment = assignment
        # What this queue serializes: None for the whole partition, a key, or a single message's id.
        # It is `Any` because a feed's source supplies its keys, and nothing checks their type.
        self.name = name
        self.queue: deque[Message] = deque()
        self.scheduled = False  # Whether the queue is being run or is waiting for a task to run it.
        self.runner: asyncio.Task[None] | None = None
        self.suspended = False  # a handler has suspended in `runner`, which must therefore end
        self.message: Message | None = None  # the message that is being handled
        self.began_ms = 0  # when its handler began; 0 once its time is recorded
        self.backlog: Backlog | None = None  # exists once messages come close to their deadlines
        self.counted_to_s = 0.0  # while it runs: the time up to which it is counted as load

    def chain(self) -> str:
        """Return the deadlock-detection header for the running handler: everything that waits for
        its message, plus this queue.
        """
        assert self.message is not None
        before = self.message.chain
        if isinstance(self.name, int):
            return before
        return chains.joined(before, chains.link_of(self.assignment.partition, self.name))


class Runner:
    """The state of a task that runs lanes."""

    __slots__ = ("context", "lane", "message", "offered", "result", "takes_ready", "task")

    def __init__(self, task: asyncio.Task[None], *, takes_ready: bool) -> None:
        self.task = task
        self.takes_ready = takes_ready  # False if it only continues the lane of an ended runner
        self.lane: Lane | None = None
        self.message: Message | None = None  # set from the start of its handler until its outcome
        self.offered = False  # whether a feed has offered that message
        self.context: Context | None = None  # the context variables of that message
        self.result: object = None  # what its handler has returned
