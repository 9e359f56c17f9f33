"""The state of one worker's stream: what the sidecar has ordered, and what the worker has answered.

The ledger does no I/O. It applies the rules that hold for every frame, and leaves the others to the
checks. The CLI may not import the sidecar, so its validation is repeated here. A test compares the
two.
"""

import re
from dataclasses import dataclass, field
from typing import Final

from parti_cli.check_worker.verdicts import ViolationError
from parti_common.net.error_details import exact_reason, executed_of, reason_name
from parti_proto import app_pb2, errors_pb2

__all__ = ["MALFORMED", "PROTOCOL_VERSION", "WINDOW_BYTES", "Epoch", "Ledger", "Message", "Result"]

PROTOCOL_VERSION: Final = 1
WINDOW_BYTES: Final = 64 << 10
_CHUNK_OVERHEAD_BYTES: Final = 64
_CREDITS_MAX: Final = 65_536
_NAME_CHARACTERS_MAX: Final = 256
_MEMORY_FORMAT: Final = re.compile(r"[!-~]{0,64}")
# The reasons with which the sidecar believes that a message was not started.
_NOT_STARTED: Final = frozenset(
    {
        errors_pb2.REASON_DEADLINE_EXCEEDED,
        errors_pb2.REASON_DRAINING,
        errors_pb2.REASON_INVALID_ARGUMENT,
        errors_pb2.REASON_LEASE_EXPIRED,
        errors_pb2.REASON_STALE_EPOCH,
    }
)
MALFORMED: Final = "The sidecar ends the stream, and all unanswered messages have unknown outcomes."
_REFUSED: Final = "The sidecar refuses the worker, so its member never gets a partition."


@dataclass(frozen=True, slots=True)
class Result:
    """The answer to a message, and the time of its arrival."""

    at_s: float
    error: errors_pb2.ErrorDetail | None
    payload: bytes = b""

    @property
    def claims_not_executed(self) -> bool:
        return self.error is not None and executed_of(self.error) == errors_pb2.EXECUTED_NO

    @property
    def is_refusal(self) -> bool:
        """Whether the sidecar tells the caller that the message did not run."""
        reason = None if self.error is None else exact_reason(self.error)
        return self.claims_not_executed and reason in _NOT_STARTED

    @property
    def is_transient_refusal(self) -> bool:
        """Whether the refusal blames the epoch, the lease or the time, and not the message."""
        reason = None if self.error is None else exact_reason(self.error)
        return self.is_refusal and reason != errors_pb2.REASON_INVALID_ARGUMENT

    def __str__(self) -> str:
        if self.error is None:
            return "a reply"
        text = f" ({self.error.message[:200]})" if self.error.message else ""
        return reason_name(self.error) + text


@dataclass(eq=False, slots=True)
class Epoch:
    """One assignment of a partition. `modulus` is the number of partitions for its keys."""

    partition: int
    number: int
    modulus: int
    started_s: float | None = None
    released_s: float | None = None
    error: str = ""
    is_cancelled: bool = False
    memory: list[app_pb2.MemoryPiece] = field(default_factory=list)

    @property
    def is_released(self) -> bool:
        return self.released_s is not None

    @property
    def is_held(self) -> bool:
        return not (self.is_released or self.is_cancelled)

    def __str__(self) -> str:
        return f"epoch {self.number} of partition {self.partition}"


@dataclass(eq=False, slots=True)
class Message:
    """A delivered message. `window_bytes` is None unless it has asked for a streamed reply."""

    id: int
    epoch: Epoch
    sent_s: float
    window_bytes: int | None = None
    result: Result | None = None
    is_withdrawn: bool = False  # its reader has left, so the sidecar ignores further chunks

    @property
    def succeeded(self) -> bool:
        """Whether it has a reply, which is the only proof that its handler ran."""
        return self.result is not None and self.result.error is None

    @property
    def is_open(self) -> bool:
        """Whether it holds a credit."""
        return self.result is None and not self.epoch.is_released

    @property
    def is_blocked(self) -> bool:
        """Whether its streamed reply has used up the window."""
        return self.is_open and self.window_bytes is not None and self.window_bytes <= 0


class Ledger:
    """One stream's epochs and messages. Ids below `first_id` belong to earlier streams."""

    def __init__(self, first_id: int = 1) -> None:
        self.hello: app_pb2.Hello | None = None
        self.epochs: dict[tuple[int, int], Epoch] = {}
        self.messages: dict[int, Message] = {}
        self.prepared: set[int] = set()
        self.health_reports = 0
        self.is_closing = False
        self.answers = 0  # grows with each `started`, result and `released`
        self.first_id = first_id

    def read(self, frame: app_pb2.WorkerFrame, now_s: float) -> None:
        """Apply a worker's frame in the sidecar's order. Raises ViolationError."""
        if self.hello is None:
            self.hello = _checked_hello(frame)
            return
        if frame.HasField("hello"):
            raise ViolationError("`hello` is for the first frame only", MALFORMED)
        for started in frame.started:
            epoch = self.epochs.get((started.partition, started.epoch))
            if epoch is not None and epoch.started_s is None:
                epoch.started_s = now_s
                self.answers += 1
        self._read_chunks(frame.results.chunks)
        self._read_results(frame.results, now_s)
        if frame.HasField("memory"):
            self._read_memory(frame.memory)
        for released in frame.released:
            epoch = self.epochs.get((released.partition, released.epoch))
            if epoch is not None and not epoch.is_released:
                epoch.released_s, epoch.error = now_s, released.error
                self.answers += 1
        self.prepared.update(frame.prepared)
        self.health_reports += frame.HasField("health")
        self.is_closing |= frame.closing

    def _read_chunks(self, chunks: app_pb2.Chunks) -> None:
        _check_parallel("chunks", len(chunks.id), len(chunks.payload))
        for id_, payload in zip(chunks.id, chunks.payload or [b""] * len(chunks.id), strict=True):
            message = self.messages.get(id_)
            if message is None or message.is_withdrawn or not message.is_open:
                continue
            if message.window_bytes is None:
                raise ViolationError(f"message {id_} has not asked for chunks", MALFORMED)
            if message.window_bytes <= 0:
                raise ViolationError(
                    f"message {id_} got a chunk while its window was {message.window_bytes} bytes",
                    "The sidecar cancels the streamed reply whenever its reader is slow.",
                )
            message.window_bytes -= len(payload) + _CHUNK_OVERHEAD_BYTES

    def _read_results(self, results: app_pb2.Results, now_s: float) -> None:
        count = len(results.id)
        _check_parallel("results", count, len(results.payload))
        errors = {error.position: error.detail for error in results.errors}
        if len(errors) < len(results.errors):
            raise ViolationError("`errors` names a position twice", MALFORMED)
        if errors and max(errors) >= count:
            problem = f"`errors` names position {max(errors)} in a frame of {count} results"
            raise ViolationError(problem, MALFORMED)
        for position, id_ in enumerate(results.id):
            message = self._message_of(id_)
            if message.result is None:
                payload = results.payload[position] if results.payload else b""
                message.result = Result(now_s, errors.get(position), payload)
                self.answers += 1
            elif not message.epoch.is_cancelled:
                raise ViolationError(
                    f"message {id_} got two results",
                    "Only the first counts, so a message that was given back can run twice.",
                )

    def _message_of(self, id_: int) -> Message:
        if 0 < id_ < self.first_id:
            raise ViolationError(
                f"a result names message {id_}, which came on an earlier stream",
                "Each stream counts its ids from 1, so a caller gets the answer to another's call.",
            )
        if id_ not in self.messages:
            raise ViolationError(
                f"a result has the id {id_}, which no message has",
                "The sidecar ignores the result. The caller times out, and the credit is lost.",
            )
        return self.messages[id_]

    def _read_memory(self, piece: app_pb2.MemoryPiece) -> None:
        epoch = self.epochs.get((piece.partition, piece.epoch))
        if epoch is None or epoch.is_cancelled:
            return
        if epoch.is_released:
            problem = f"`memory` of {epoch} came after its `released`"
            raise ViolationError(problem, "The next owner starts without the memory.")
        if piece.offset == 0:
            epoch.memory.clear()
        received = sum(len(each.data) for each in epoch.memory)
        size = epoch.memory[0].size_bytes if epoch.memory else piece.size_bytes
        if (piece.offset, piece.size_bytes) != (received, size) or (
            received + len(piece.data) > size
        ):
            raise ViolationError(
                f"the memory of {epoch} has {received} of {size} bytes, but the next piece has "
                f"{len(piece.data)} bytes at offset {piece.offset} of {piece.size_bytes}",
                MALFORMED,
            )
        epoch.memory.append(piece)


def _check_parallel(name: str, ids: int, payloads: int) -> None:
    if payloads not in (0, ids):
        problem = f"`{name}` has {payloads} payloads for {ids} ids: write one for each id, or none"
        raise ViolationError(problem, MALFORMED)


def _checked_hello(frame: app_pb2.WorkerFrame) -> app_pb2.Hello:
    hello = frame.hello
    if not frame.HasField("hello"):
        problem = "the first frame has no `hello`"
    elif hello.protocol_version != PROTOCOL_VERSION:
        problem = f"`protocol_version` is {hello.protocol_version}, and must be {PROTOCOL_VERSION}"
    elif not 1 <= hello.credits <= _CREDITS_MAX:
        problem = f"`credits` is {hello.credits}, and must be 1 to {_CREDITS_MAX}"
    elif not 1 <= hello.partition_credits <= hello.credits:
        problem = f"`partition_credits` is {hello.partition_credits}, and must be 1 to `credits`"
    elif len(hello.name) > _NAME_CHARACTERS_MAX:
        problem = f"`name` is longer than {_NAME_CHARACTERS_MAX} characters"
    elif not _MEMORY_FORMAT.fullmatch(hello.memory_format):
        problem = "`memory_format` must be at most 64 visible ASCII characters, without spaces"
    else:
        return hello
    raise ViolationError(problem, _REFUSED)
