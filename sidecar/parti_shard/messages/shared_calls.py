"""Recognizes the calls of an entity's shared methods, which need not wait behind its turns.

The worker names those methods, because an HTTP caller does not know them. A payload is read only
where a backlog exists or a stream lasts long, so other messages pay nothing for this.
"""

from __future__ import annotations

from typing import Final

import msgspec


class EntityCall(msgspec.Struct, frozen=True):
    """The fields of a call to an entity that a sidecar reads."""

    call: str = ""  # "Kind.method"
    until_ms: int = 0  # the deadline on the caller's wall clock


_MSGPACK: Final = msgspec.msgpack.Decoder(EntityCall)
_JSON: Final = msgspec.json.Decoder(EntityCall)


def decode_call(payload: bytes) -> EntityCall:
    """Return the call in a payload, or one without a method if the payload is something else."""
    try:
        return (_JSON if payload[:1].isascii() else _MSGPACK).decode(payload)
    except (msgspec.DecodeError, ValueError, RecursionError):
        return EntityCall()  # the worker tells the caller what is wrong


def group_of(key: bytes, payload: bytes, shared_methods: frozenset[str]) -> object:
    """Return the group in which a message keeps its order: its key, and its method if shared."""
    if not shared_methods:
        return key
    method = decode_call(payload).call
    return (key, method) if method and method in shared_methods else key
