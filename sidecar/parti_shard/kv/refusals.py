"""The reason and message that a client gets for each refusal by the store."""

from __future__ import annotations

from parti_kv.values import Status
from parti_shard.errors import Executed, Failure, Reason

REFUSALS = {
    Status.SESSION_OVER: (Reason.SESSION_OVER, "the session was closed or has expired"),
    Status.FORGOTTEN: (
        Reason.INVALID_ARGUMENT,
        "the session has already acknowledged a write with this sequence number",
    ),
    Status.WINDOW_FULL: (Reason.OVERLOADED, "too many writes whose answers are not acknowledged"),
    Status.STORE_FULL: (Reason.STORE_FULL, "the store has reached its size limit"),
    Status.SESSIONS_FULL: (Reason.STORE_FULL, "the store has reached its limit on sessions"),
    Status.LOCKS_FULL: (Reason.STORE_FULL, "too many locks, or too many waiters for this one"),
    Status.ANSWER_TOO_LARGE: (Reason.PAYLOAD_TOO_LARGE, "the transaction reads too much"),
}


def undecided(status: int) -> Failure:
    """Return an unknown-outcome failure for a retried write: another attempt may be applied."""
    reason, text = REFUSALS[Status(status)]
    return Failure(reason, Executed.UNKNOWN, f"{text}; the write was sent more than once")
