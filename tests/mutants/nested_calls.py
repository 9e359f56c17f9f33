"""Mutants of the room that calls which wait leave to their callees."""

from typing import Final

from tests.mutants.mutant import Mutant

_NESTED: Final = "parti_shard/origin/nested_calls.py"
_ADMISSION: Final = "parti/entities/_runtime/admission.py"
_TESTS: Final = "tests/parti_shard/origin/test_nested_calls.py::test_"
_WORKER_TESTS: Final = "tests/parti/entities/test_admission.py::test_"
_ALL_DEPTHS: Final = _WORKER_TESTS + "each_depth_is_admitted_and_delivered_beside_all_lower_ones"

NESTED_CALLS: Final = (
    Mutant(
        "callee-passes-any-backlog",
        "a nested turn passes other clients' turns although no callers fill the window",
        _NESTED,
        "NestedCalls._room",
        "if sum(self._callers[:depth]) < self._places:",
        "if not sum(self._callers[:depth]):",
        (_TESTS + "a_nested_call_passes_no_backlog_of_turns",),
    ),
    Mutant(
        "subscription-counts-as-callee",
        "nested subscriptions keep the places of callees for good",
        _NESTED,
        "NestedCalls.count",
        "if is_shared and message.flow is not None:",
        "if False:",
        (_TESTS + "subscriptions_take_no_places_from_callees",),
    ),
    Mutant(
        "callees-use-up-the-window",
        "a backlog of nested calls starves the other calls of its key",
        "parti_shard/origin/lanes.py",
        "Lane.key_limit",
        "return 2 * self.window - self.unsettled + self.by_key.running.get(BEYOND_WINDOW, 0)",
        "return 2 * self.window - self.unsettled",
        (_TESTS + "callees_beyond_the_window_leave_it_to_the_other_calls",),
    ),
    Mutant(
        "callers-take-all-credits",
        "shared calls and subscriptions hold the credits that their callees need",
        _ADMISSION,
        "HeldCredits.take",
        "if missing >= 0 and missing >= self._divided_in_use():",
        "if False:",
        (_ALL_DEPTHS,),
    ),
    Mutant(
        "callers-exclude-deeper-calls",
        "an entity with many callers admits none of their callees",
        _ADMISSION,
        "check_shared_room",
        "if free <= limits.PLACES // 2:",
        "if True:",
        (_WORKER_TESTS + "an_entity_with_more_callers_than_free_places_admits_their_callees",),
    ),
)
