"""Recognizes the calls of an entity's shared methods, which need not wait behind its turns.

The worker names those methods, because an HTTP caller does not know them. A payload is read only
where a backlog exists or a stream lasts long, so other messages pay nothing for this.
"""

from __future__ import annotations

from typing import Final

import msgspec


class _Call(msgspec.Struct):
    call: str  # "Kind.method"


_MSGPACK: Final = msgspec.msgpack.Decoder(_Call)
_JSON: Final = msgspec.json.Decoder(_Call)


def method_of(payload: bytes) -> str:
    """Return the method that a payload calls, or "" if the payload is something else."""
    try:
        return (_JSON if payload[:1].isascii() else _MSGPACK).decode(payload).call
    except (msgspec.DecodeError, ValueError, RecursionError):
        return ""  # the worker tells the caller what is wrong


def group_of(key: bytes, payload: bytes, shared_methods: frozenset[str]) -> object:
    """Return the group in which a message keeps its order: its key, and its method if shared."""
    if not shared_methods:
        return key
    method = method_of(payload)
    return (key, method) if method and method in shared_methods else key
