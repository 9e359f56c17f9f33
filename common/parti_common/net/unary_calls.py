"""Unary gRPC calls on channels that are closed soon afterwards."""

from __future__ import annotations

import traceback
from typing import TypeVar

import grpc.aio
from google.protobuf.message import Message

Reply = TypeVar("Reply", bound=Message)


async def call_unary(
    channel: grpc.aio.Channel,
    method: str,
    request: Message,
    reply: type[Reply],
    timeout_s: float,
    metadata: tuple[tuple[str, str], ...] = (),
) -> Reply:
    """Call a method and return its reply. Raises AioRpcError.

    A closed channel keeps its connection, or goes on dialling, while any of its call objects
    exists. A traceback refers to the call, and a stored exception may live until the next full
    garbage collection. So the traceback's variables are cleared.
    """
    invoke = channel.unary_unary(
        method,
        request_serializer=type(request).SerializeToString,
        response_deserializer=reply.FromString,
    )
    try:
        answer: Reply = await invoke(request, timeout=timeout_s, metadata=metadata)
    except BaseException as error:
        traceback.clear_frames(error.__traceback__)
        raise
    return answer
