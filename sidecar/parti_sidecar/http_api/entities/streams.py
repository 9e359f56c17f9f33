"""Answers a call of an entity with server-sent events, one for each chunk of a generator.

The worker sends each chunk as a successful answer, and anything else last. A call is repeated only
until its first chunk, because another run of the method may produce other chunks.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from typing import Final

from msgspec import Raw

from parti_shard.errors import Executed, Failure, PartiError, Reason
from parti_sidecar.app_api.reply_stream import ReplyStream
from parti_sidecar.app_api.unary_sends import Outcome, SendRequest, UnarySends
from parti_sidecar.http_api import events
from parti_sidecar.http_api.entities import outcomes
from parti_sidecar.http_api.entities.attempts import Attempts
from parti_sidecar.http_api.entities.requests import EntityCall
from parti_sidecar.http_api.exchange import Pieces

_NO_LINE_BREAKS: Final = bytes.maketrans(b"\r\n", b"  ")  # JSON has them only between tokens
_INTERRUPTED: Final = Failure(Reason.WORKER_LOST, Executed.UNKNOWN, "the stream was interrupted")
_MOVED: Final = Failure(Reason.WORKER_LOST, Executed.UNKNOWN, "the entity moved: subscribe again")


async def stream_call(
    call: EntityCall, sends: UnarySends, has_given_up: Callable[[], bool]
) -> Pieces:
    """Yield the response of a streamed call, and its events."""
    attempts, begun = Attempts(call), False
    opening = attempts.with_id(events.opening(call.timeout_ms / 1000))
    while True:
        problem = None
        async with aclosing(_results(sends, attempts.message())) as results:
            async for result in results:
                if isinstance(result, Failure) or not result.ok:
                    problem = result
                    break
                if not begun:
                    begun = True
                    yield opening
                yield events.event({"chunk": _one_line(bytes(result.ok))})
        if problem is None or begun:
            break
        pause_s = attempts.pause_after(problem)
        if pause_s is None or has_given_up():
            yield attempts.response_for(problem)
            return
        await asyncio.sleep(pause_s)
    if not begun:
        yield opening
    yield events.event({}, "end") if problem is None else _error_event(problem, attempts)


async def _results(
    sends: UnarySends, message: SendRequest
) -> AsyncGenerator[outcomes.Answer | Failure, None]:
    """Make one attempt; yield each answer, and last the message's failure if there is one."""
    try:
        with ReplyStream(sends, message) as reply:
            while chunks := await reply.read():
                for payload in filter(None, chunks):  # an empty chunk confirms a subscription
                    yield outcomes.interpret(Outcome(0, payload))
    except PartiError as error:
        yield _MOVED if error.failure.reason is Reason.CANCELLED else error.failure


def _error_event(problem: outcomes.Answer | Failure, attempts: Attempts) -> bytes:
    """Return the last event of a call that has produced a chunk, and so was executed."""
    if isinstance(problem, Failure):
        refused = problem.executed is Executed.NO
    else:
        refused = problem.refused is not None
    if refused:
        attempts.doubt = _INTERRUPTED
    return events.event(_one_line(attempts.response_for(problem).body.strip()), "error")


def _one_line(json: bytes) -> Raw:
    return Raw(json.translate(_NO_LINE_BREAKS))
