"""Mutants of the operator's repeats of late writes."""

from typing import Final

from tests.mutants.mutant import Mutant

_FILE: Final = "parti_operator/kube/slow_writes.py"
_TESTS: Final = "tests/parti_operator/kube/test_slow_writes.py::test_"

SLOW_WRITES: Final = (
    Mutant(
        "slow-write-given-up",
        "a write that a webhook delays never succeeds",
        _FILE,
        "SlowWrites.write",
        "attempts = [asyncio.create_task(send(WRITE_TIMEOUT_MS))]",
        "attempts = [asyncio.create_task(send(REPEAT_MS))]",
        (_TESTS + "a_write_ends_with_the_first_answer",),
    ),
    Mutant(
        "late-writes-without-limit",
        "any number of late writes stay open",
        _FILE,
        "SlowWrites.write",
        "if self._count >= SLOW_WRITES_MAX:",
        "if self._count < 0:",
        (_TESTS + "a_late_write_beyond_the_limit_times_out",),
    ),
    Mutant(
        "write-outlives-its-caller",
        "an operator that has lost its Lease keeps writing",
        _FILE,
        "SlowWrites.write",
        "attempt.cancel()",
        "pass",
        (_TESTS + "no_attempt_outlives_its_caller",),
    ),
    Mutant(
        "repeat-answers-before-the-write",
        "a write that succeeded reports the conflict that it caused",
        _FILE,
        "SlowWrites.write",
        "return next(attempt for attempt in attempts if attempt.done()).result()",
        "return next(attempt for attempt in attempts[::-1] if attempt.done()).result()",
        (_TESTS + "the_first_attempts_answer_precedes_the_conflict_that_it_causes",),
    ),
    Mutant(
        "repeat-without-confirmation",
        "a write is repeated although a new observation forbids it",
        _FILE,
        "_repeat",
        "while may_repeat is None or await may_repeat():",
        "while True:",
        (_TESTS + "a_write_ends_when_it_may_not_be_repeated",),
    ),
    Mutant(
        "refused-repeat-is-certain",
        "a write that may have succeeded counts as refused",
        _FILE,
        "_repeat",
        'raise unknown(f", and a repeat failed: {error}") from error',
        "raise",
        (_TESTS + "a_refused_repeat_reports_since_when_the_write_has_failed",),
    ),
)
