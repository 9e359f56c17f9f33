"""The reason and message that a client gets for each refusal by the store."""

from __future__ import annotations

from parti_kv.values import Status
from parti_shard.errors import Executed, Failure, Reason

REFUSALS = {
    Status.SESSION_OVER: (Reason.SESSION_OVER, "the session was closed or has expired"),
    Status.FORGOTTEN: (
        Reason.INVALID_ARGUMENT,
        "the session has acknowledged the answer to a write of this number before",
    ),
    Status.WINDOW_FULL: (Reason.OVERLOADED, "too many writes whose answers are not acknowledged"),
    Status.STORE_FULL: (Reason.STORE_FULL, "the store holds as many bytes as it may"),
    Status.SESSIONS_FULL: (Reason.STORE_FULL, "the store holds as many sessions as it may"),
    Status.LOCKS_FULL: (Reason.STORE_FULL, "too many locks, or too many wait for this one"),
    Status.ANSWER_TOO_LARGE: (Reason.PAYLOAD_TOO_LARGE, "the transaction reads too much"),
}


def undecided(status: int) -> Failure:
    """Return an unknown-outcome failure for a retried write: another attempt may be applied."""
    reason, text = REFUSALS[Status(status)]
    return Failure(reason, Executed.UNKNOWN, f"{text}; the write was asked more than once")
