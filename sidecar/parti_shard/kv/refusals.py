"""The reason and message that a client gets for each refusal by the store."""

from parti_kv import limits
from parti_kv.values import Status
from parti_shard.errors import Executed, Failure, Reason

REFUSALS = {
    Status.SESSION_OVER: (Reason.SESSION_OVER, "the session was closed or has expired"),
    Status.FORGOTTEN: (
        Reason.INVALID_ARGUMENT,
        "the session has already acknowledged a write with this sequence number",
    ),
    Status.WINDOW_FULL: (
        Reason.OVERLOADED,
        (
            f"too many writes whose answers are not acknowledged: the limits are "
            f"{limits.DEDUP_WINDOW} for a session and {limits.ANSWERS_KEPT_MAX} for all"
        ),
    ),
    Status.STORE_FULL: (
        Reason.STORE_FULL,
        "the store has reached its size limit: delete keys, or raise kv_bytes_max",
    ),
    Status.SESSIONS_FULL: (
        Reason.STORE_FULL,
        f"the store has reached its limit of {limits.SESSIONS_MAX} sessions",
    ),
    Status.LOCKS_FULL: (
        Reason.STORE_FULL,
        (
            f"this lock has {limits.LOCK_TICKETS_MAX} sessions that hold it or wait for it, or "
            f"the store has {limits.LOCKS_MAX} locks, which are the limits"
        ),
    ),
    Status.ANSWER_TOO_LARGE: (
        Reason.PAYLOAD_TOO_LARGE,
        f"the transaction reads more than the limit of {limits.TXN_ANSWER_BYTES_MAX} bytes",
    ),
}


def undecided(status: int) -> Failure:
    """Return an unknown-outcome failure for a retried write: another attempt may be applied."""
    reason, text = REFUSALS[Status(status)]
    return Failure(reason, Executed.UNKNOWN, f"{text}; the write was sent more than once")
