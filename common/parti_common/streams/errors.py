"""Errors that the stream layer itself detects.

The sidecar and the SDK each have their own exception types. Each passes a `Side`, which converts
them to and from `ErrorDetail`.
"""

from collections.abc import Callable
from dataclasses import dataclass

from parti_proto import errors_pb2


class WireError(Exception):
    """The peer's bytes violate the protocol."""

    def __init__(self, reason: errors_pb2.Reason, text: str) -> None:
        super().__init__(text)
        self.detail = errors_pb2.ErrorDetail(reason=reason, message=text)


class FrameTooLargeError(WireError):
    """A frame's declared length exceeds the limit."""

    def __init__(self, size_bytes: int, limit_bytes: int) -> None:
        text = f"a frame of {size_bytes} bytes, limit {limit_bytes}"
        super().__init__(errors_pb2.REASON_PAYLOAD_TOO_LARGE, text)


class BadFrameError(WireError):
    """A frame cannot be decoded, or is not allowed in the stream's current state."""

    def __init__(self, text: str) -> None:
        super().__init__(errors_pb2.REASON_MALFORMED_FRAME, text)


def broken(text: str) -> errors_pb2.ErrorDetail:
    """Return the detail for a lost connection: unanswered requests have an unknown outcome."""
    return errors_pb2.ErrorDetail(
        reason=errors_pb2.REASON_CONNECTION_LOST,
        executed=errors_pb2.EXECUTED_UNKNOWN,
        message=text,
    )


@dataclass(frozen=True, slots=True)
class Side:
    """The error conversions and timeouts of one end of a stream.

    After a period of silence the stream sends a ping, and fails if no answer comes in `answer_ms`.
    It also fails if the peer's kernel does not acknowledge sent bytes in `unconfirmed_ms`; 0 turns
    that off, for a peer on the same machine.
    """

    detail_of: Callable[[Exception], errors_pb2.ErrorDetail]  # encodes an error for the peer
    error_from: Callable[[errors_pb2.ErrorDetail], Exception]  # decodes a peer's or stream's error
    answer_ms: int
    unconfirmed_ms: int = 0
