"""The SDK's errors. The class of an error shows whether the message ran.

`NotExecuted`: it did not. `UnknownOutcome`: it may have. `HandlerFailed`: it ran, and the handler
raised. An unknown outcome is never reported as a failure.
"""

import enum
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from parti_proto.errors_pb2 import ErrorDetail


class Reason(enum.IntEnum):
    """Why a message was refused or failed; the closed list of `parti.v1.Reason`."""

    OK = 0
    BAD_PARTITION = 1
    EMPTY_KEY = 2
    BAD_TARGET = 3
    PAYLOAD_TOO_LARGE = 4
    MALFORMED_FRAME = 5
    WRONG_CLUSTER = 6
    PROTOCOL_VERSION = 7
    UNKNOWN_MEMBER = 8
    INVALID_ARGUMENT = 9
    CONFLICT = 10
    COMPACTED = 11
    LEFT_BEHIND = 12
    NOT_OWNER = 20
    STALE_EPOCH = 21
    LEASE_EXPIRED = 22
    NO_WORKER = 23
    PARKING_FULL = 24
    OVERLOADED = 25
    NO_LEADER = 26
    NOT_READY = 27
    DRAINING = 28
    PROPOSAL_DROPPED = 29
    STORE_FULL = 30
    SESSION_OVER = 31
    DEADLINE_EXCEEDED = 40
    CANCELLED = 41
    CONNECTION_LOST = 50
    OWNER_LOST = 51
    WORKER_LOST = 52
    HANDLER_FAILED = 60
    INTERNAL = 70

    @property
    def passing(self) -> bool:
        """Whether the refusal is transient, so that the same message may succeed later."""
        return Reason.NOT_OWNER <= self <= Reason.PROPOSAL_DROPPED


class Executed(enum.IntEnum):
    """Whether the handler ran."""

    NO = 0
    YES = 1
    UNKNOWN = 2


class PartiError(Exception):
    """The base class of the SDK's errors.

    Attributes:
        reason: the cause.
        executed: whether the message ran.
        retry_after_ms: the suggested pause before a retry; 0 if there is none.
        owner: the owner's member id, according to the refusing member; 0 if unknown.
        epoch: the partition's epoch, according to the refusing member; 0 if unknown.
        table_index: the log index of the table that the refusal is based on; 0 if unknown.
        worker_died: whether the worker's process went away when it may have begun the message.
    """

    worker_died = False

    def __init__(
        self,
        message: str,
        reason: Reason = Reason.INTERNAL,
        executed: Executed = Executed.UNKNOWN,
        *,
        retry_after_ms: int = 0,
        owner: int = 0,
        epoch: int = 0,
        table_index: int = 0,
        partitions: int = 0,
    ) -> None:
        super().__init__(message)
        self.message = message
        self.reason = reason
        self.executed = executed
        self.retry_after_ms = retry_after_ms
        self.owner = owner
        self.epoch = epoch
        self.table_index = table_index
        self.partitions = partitions

    def __reduce__(self) -> tuple[Any, ...]:
        """Pickle the error without calling `__init__`, whose arguments differ by subclass."""
        return Exception.__new__, (type(self), *self.args), self.__dict__

    @property
    def retryable(self) -> bool:
        """True when sending the same message again is safe and may succeed."""
        return self.executed is Executed.NO and self.reason.passing

    def __str__(self) -> str:
        """Format the error with its reason first, which users search for."""
        text = f"{self.reason.name} (executed: {self.executed.name}): {self.message}"
        if self.reason is Reason.MALFORMED_FRAME:
            text += ". Check that the address is a sidecar's app port; if it is, report this bug"
        return text


class NotExecuted(PartiError):  # noqa: N818 - the name states the fact callers branch on
    """The message was certainly not executed."""

    def __init__(self, message: str, reason: Reason, **details: int) -> None:
        super().__init__(message, reason, Executed.NO, **details)


class UnknownOutcome(PartiError):  # noqa: N818 - an unknown result is not called an error
    """The message may have been executed: only the application can find out."""

    def __init__(self, message: str, reason: Reason, **details: int) -> None:
        super().__init__(message, reason, Executed.UNKNOWN, **details)


class HandlerFailed(PartiError):  # noqa: N818  # released name
    """The message ran and the application's handler raised; the text is the handler's error."""

    def __init__(self, message: str, **details: int) -> None:
        super().__init__(message, Reason.HANDLER_FAILED, Executed.YES, **details)


class WorkerReplaced(NotExecuted):
    """Another worker has attached to the same sidecar, which serves only the newest.

    Let this process exit. If it attached again, the two workers would keep displacing each other.
    """

    def __init__(self, message: str) -> None:
        super().__init__(message, Reason.CONFLICT)


def error_from_detail(detail: ErrorDetail) -> PartiError:
    """Convert an `ErrorDetail` from a frame or a gRPC status to the matching exception."""
    from parti_common.net import error_details  # noqa: PLC0415  # imports gRPC

    try:
        reason = Reason(error_details.exact_reason(detail))
        executed = Executed(error_details.executed_of(detail))
    except ValueError:  # a newer sidecar's reason: treat the outcome as unknown
        reason, executed = Reason.INTERNAL, Executed.UNKNOWN
    message = detail.message or reason.name.lower().replace("_", " ")
    details = {
        "retry_after_ms": detail.retry_after_ms,
        "owner": detail.owner,
        "epoch": detail.epoch,
        "table_index": detail.table_index,
        "partitions": detail.partitions,
    }
    if executed is Executed.NO:
        return NotExecuted(message, reason, **details)
    if executed is Executed.UNKNOWN:
        unknown = UnknownOutcome(message, reason, **details)
        unknown.worker_died = detail.worker_died
        return unknown
    if reason is Reason.HANDLER_FAILED:
        return HandlerFailed(message, **details)
    return PartiError(message, reason, executed, **details)
