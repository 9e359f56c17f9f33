"""Mutants of the checks of the lease that precede a Python handler's code."""

from typing import Final

from tests.mutants.mutant import Mutant

_LEASE: Final = "parti/_serving/lease.py"
_TEST: Final = "tests/leases/test_handler_forms.py::test_"

HANDLERS: Final = (
    Mutant(
        "generator-begins-after-a-cut-off",
        "a generator of an ended epoch begins under a renewed lease",
        _LEASE,
        "Lease.may_continue",
        "return boottime_ms() < self.until_ms and not end_of(message).cut",
        "return boottime_ms() < self.until_ms",
        (_TEST + "a_first_step_that_is_in_its_thread_does_not_begin_after_a_cut_off",),
    ),
    Mutant(
        "decorated-code-without-a-lease",
        "the code behind a decorator begins after the lease has ended",
        _LEASE,
        "Lease.may_continue",
        "return boottime_ms() < self.until_ms and not end_of(message).cut",
        "return not end_of(message).cut",
        (_TEST + "the_code_behind_a_decorator_waits_for_the_lease",),
    ),
    Mutant(
        "waiting-handler-without-a-lease",
        "a handler that has waited begins after the lease has ended",
        _LEASE,
        "Lease.may_start",
        "return now_ms < self.until_ms and not (is_late or message.ending)",
        "return not (is_late or message.ending)",
        (_TEST + "a_handler_that_has_waited_in_an_overload_needs_the_lease",),
    ),
)
