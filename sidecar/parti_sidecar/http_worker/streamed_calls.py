"""Drive the HTTP worker's streamed replies: pass chunks on, pause reading, and hang up to cancel.

A response's outcome is reported only after all its chunks. A cancelled request is disconnected only
once the worker has answered with an event stream: any other handler runs to its end, as it does
when a sender's deadline passes.
"""

import sys
from collections.abc import Callable
from dataclasses import dataclass

from parti_shard.messages.batches import CANCEL
from parti_sidecar.http_worker.answers import Answer, Verdict, no_answer
from parti_sidecar.http_worker.calls import Call
from parti_sidecar.http_worker.event_stream import EventStream
from parti_sidecar.http_worker.exchange import Exchange
from parti_sidecar.http_worker.pool import Pool
from parti_sidecar.http_worker.schedule import Schedule

_CANCELLED = no_answer(Verdict.CANCELLED, "the reader cancelled the stream")


@dataclass(slots=True)
class _Attempt:
    """One request for a streamed reply, from sending it until its outcome is reported."""

    events: EventStream
    exchange: Exchange | None  # None once the response has ended
    answer: Answer | None = None
    cancelled: bool = False


class StreamedCalls:
    """The running requests of one attachment that asked for a streamed reply."""

    def __init__(
        self, schedule: Schedule, pool: Pool[Call], chunk_bytes_max: int, wake: Callable[[], None]
    ) -> None:
        self._schedule = schedule
        self._pool = pool
        self._chunk_bytes_max = chunk_bytes_max
        self._wake = wake
        self._attempts: dict[Call, _Attempt] = {}
        self._changed: dict[Call, None] = {}

    def sent(self, call: Call, exchange: Exchange) -> None:
        """Start reading the response to a request that was just sent."""
        exchange.events = EventStream(self._chunk_bytes_max, lambda: self._touch(call))
        self._attempts[call] = _Attempt(exchange.events, exchange)

    def answered(self, call: Call, answer: Answer) -> None:
        """Keep the outcome of a response until `advance` has passed its chunks on."""
        attempt = self._attempts[call]
        attempt.answer, attempt.exchange = answer, None
        self._changed[call] = None

    def forget(self, calls: set[Call]) -> None:
        """Drop calls whose epoch was cut off."""
        for call in calls:
            self._attempts.pop(call, None)

    def pass_windows(self, windows: dict[int, int]) -> None:
        """Apply the router's window updates and cancellations."""
        for message_id, size_bytes in windows.items():
            call = self._schedule.streamed.get(message_id)
            if call is None:
                continue
            attempt = self._attempts.get(call)
            if attempt is not None:
                attempt.cancelled |= size_bytes == CANCEL
                attempt.events.room_bytes += size_bytes
                self._touch(call)
            elif size_bytes == CANCEL:
                self._schedule.withdraw(call)

    def advance(self, now_ms: int) -> list[Verdict]:
        """Report new chunks and outcomes to the schedule; return the verdicts of ended calls."""
        changed, self._changed = self._changed, {}
        verdicts = []
        for call in changed:
            attempt = self._attempts.get(call)
            if attempt is None:
                continue
            events = attempt.events
            if attempt.cancelled and events.begun:
                events.pending.clear()
                events.failure = _CANCELLED
            self._schedule.add_chunks(call, events.take())
            if attempt.exchange is not None:
                self._control(call, attempt, attempt.exchange, now_ms)
            if attempt.answer is not None and not events.pending:
                verdicts.append(self._end(call, attempt, attempt.answer, now_ms))
        return verdicts

    def _control(self, call: Call, attempt: _Attempt, exchange: Exchange, now_ms: int) -> None:
        """Hang up on, pause or resume the connection of a running call."""
        failure = attempt.events.failure
        if failure is not None and failure.verdict is not Verdict.FAILED:
            self._pool.abort({call})
            attempt.answer, attempt.exchange = failure, None
        elif attempt.events.begun:
            self._pool.answered_ms = now_ms
            # `worker_timeout_ms` limits the worker's silence, but not the wait for a slow reader.
            exchange.since_ms = sys.maxsize if attempt.events.is_full else now_ms
            exchange.connection.pause(paused=attempt.events.is_full)

    def _end(self, call: Call, attempt: _Attempt, answer: Answer, now_ms: int) -> Verdict:
        del self._attempts[call]
        if answer.verdict is not Verdict.TIMED_OUT:
            answer = attempt.events.failure or answer
        verdict = self._schedule.ended(call, answer, now_ms)
        if attempt.cancelled and call.message_id in self._schedule.streamed:
            self._schedule.withdraw(call)  # the worker was busy: do not try again
        return verdict

    def _touch(self, call: Call) -> None:
        self._changed[call] = None
        self._wake()
