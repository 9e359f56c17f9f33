"""The tests of the entity runtime pass when the same kind is served by another process."""

from __future__ import annotations

from tests.parti.entities import test_calls, test_traps

pytestmark = test_traps.pytestmark

_REUSED = {
    test_traps: [
        name
        for name in vars(test_traps)
        # The tests that are left out create their own sandboxes, or are only about scanning.
        if name.startswith("test_") and "new_cluster" not in name and "lower_bound" not in name
    ],
    test_calls: [
        "test_a_shared_call_neither_waits_for_a_turn_nor_sees_half_of_it",
        "test_a_slow_second_load_does_not_undo_a_turn",
        "test_a_turn_that_is_cut_off_runs_again_from_the_saved_state",
        "test_calls_wait_while_the_store_is_unavailable",
    ],
}
globals().update({name: vars(module)[name] for module, names in _REUSED.items() for name in names})
