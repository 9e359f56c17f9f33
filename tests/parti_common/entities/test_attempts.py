"""The rule that decides whether a call of an entity is repeated, and what its outcome is."""

import pytest

from parti import Executed, Reason
from parti_common.entities.attempts import ATTEMPT_S_MIN, Attempts, Failure, failure_in

BUSY, UNKNOWN = failure_in("too many", None), failure_in(None, "no commit")
REFUSED = Failure(Reason.INVALID_ARGUMENT, Executed.NO, "no such method")


@pytest.mark.parametrize(
    ("reason", "executed", "repeated"),
    [
        (Reason.NOT_OWNER, Executed.NO, True),
        (Reason.NO_WORKER, Executed.NO, False),  # the partition is confined
        (Reason.CONNECTION_LOST, Executed.NO, True),
        (Reason.OWNER_LOST, Executed.UNKNOWN, True),
        (Reason.OVERLOADED, Executed.UNKNOWN, False),
        (Reason.DEADLINE_EXCEEDED, Executed.NO, False),
        (Reason.HANDLER_FAILED, Executed.YES, False),
        (Reason.INVALID_ARGUMENT, Executed.NO, False),
    ],
)
def test_only_losses_and_passing_refusals_are_repeated(
    reason: Reason, executed: Executed, *, repeated: bool
) -> None:
    assert (Attempts(0, 30).pause_after(Failure(reason, executed, ""), 0) is not None) == repeated


def test_a_call_that_was_only_ever_busy_was_not_executed() -> None:
    attempts = Attempts(0, 30)
    attempts.pause_after(BUSY, 0)
    assert attempts.outcome(BUSY) == Failure(Reason.OVERLOADED, Executed.NO, "too many")


def test_a_later_refusal_does_not_remove_a_doubt() -> None:
    attempts = Attempts(0, 30)
    attempts.pause_after(UNKNOWN, 0)
    attempts.pause_after(BUSY, 1)
    text = "no commit; then: no such method"
    assert attempts.outcome(REFUSED) == Failure(Reason.INVALID_ARGUMENT, Executed.UNKNOWN, text)


def test_pauses_double_up_to_a_second_and_leave_time_for_the_attempt() -> None:
    attempts, now_s, pauses = Attempts(100, 10), 100.0, []
    while (pause_s := attempts.pause_after(BUSY, now_s)) is not None:
        pauses.append(pause_s)
        now_s += pause_s
        assert attempts.left_s(now_s) >= ATTEMPT_S_MIN
    assert pauses[0] <= 0.02
    assert 0.5 <= pauses[-1] <= 1
    assert now_s > 108.8


def test_a_call_with_a_long_timeout_never_forgets_a_death():
    attempts = Attempts(0, 3_600)
    death = Failure(Reason.WORKER_LOST, Executed.UNKNOWN, "", worker_died=True)
    assert attempts.pause_after(death, 1) is not None
    assert attempts.pause_after(death, 3_000) is None


def test_a_call_that_two_workers_were_lost_with_names_the_last_cause():
    attempts = Attempts(0, 60)
    silence = Failure(Reason.WORKER_LOST, Executed.UNKNOWN, "worker_silence_ms", worker_died=True)
    for now_s in (10, 20):
        attempts.pause_after(silence, now_s)
    outcome = attempts.outcome(silence)
    assert outcome.reason == Reason.HANDLER_FAILED
    assert "worker_silence_ms" in outcome.message
