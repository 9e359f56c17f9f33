"""Decodes protobuf messages from untrusted bytes."""

from collections.abc import Callable
from typing import Any

from google.protobuf.message import DecodeError, Message

from parti_shard.errors import MalformedFrameError

_UNDECODABLE = "the bytes cannot be decoded as a message of this call"


class Undecodable:
    """Placeholder for undecodable bytes; gRPC would report a raising deserializer as INTERNAL."""


def decoded_or_stand_in(message: type[Message]) -> Callable[[bytes], Message | Undecodable]:
    """Return a deserializer for untrusted bytes that yields `Undecodable` instead of raising."""

    def decode(data: bytes) -> Message | Undecodable:
        try:
            return message.FromString(data)
        except DecodeError:
            return Undecodable()

    return decode


def require_decoded(message: Any) -> Any:
    """Return the message. Raises MalformedFrameError if it is `Undecodable`."""
    if isinstance(message, Undecodable):
        raise MalformedFrameError(_UNDECODABLE)
    return message


def decoded[Decoded: Message](message: type[Decoded], data: bytes) -> Decoded:
    """Decode untrusted bytes. Raises MalformedFrameError."""
    try:
        return message.FromString(data)
    except DecodeError as error:
        raise MalformedFrameError(_UNDECODABLE) from error
