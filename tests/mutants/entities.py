"""Mutants of entities: each call has one effect, despite retries, moves and splits."""

from __future__ import annotations

from typing import Final

from tests.mutants.mutant import Mutant

_TRAPS: Final = "tests/parti/entities/test_traps.py::test_"
_CALLS: Final = "tests/parti/entities/test_calls.py::test_"
_STORES: Final = "tests/parti/entities/test_stores.py::TestBuiltInStores::test_"
_DATABASE: Final = "tests/parti/entities/test_database.py::test_"
_INSTANCES: Final = "tests/parti/entities/test_instances.py::test_"
_VALUES: Final = "tests/parti/entities/test_values.py::test_"
_HOST: Final = "tests/parti_host/test_failures.py::test_"
_LOGS: Final = "tests/parti/entities/test_logs.py::test_"
_REPAIRS: Final = "tests/parti_host/test_repairs.py::test_"

ENTITIES: Final = (
    Mutant(
        "revision-not-checked",
        "a turn on a stale read overwrites newer state",
        "parti/entities/_runtime/committer.py",
        "_merged",
        "if effect.revision is not None:",
        "if False:",
        (_DATABASE + "a_turn_on_a_stale_read_runs_again_on_the_stored_state[1-sqlite]",),
    ),
    Mutant(
        "second-database-accepted",
        "entities restart from their defaults at a worker with another database",
        "parti/entities/_runtime/holdings.py",
        "Holdings._check_database",
        "raise FencedError(conflict)",
        "pass",
        (_DATABASE + "a_second_database_is_rejected_until_the_record_is_deleted[sqlite]",),
    ),
    Mutant(
        "receipts-not-read",
        "a call that is repeated at the next owner counts twice",
        "parti/entities/_runtime/holdings.py",
        "Holdings._take",
        "holding.receipts.restore(row, holding.holds, now_ms)",
        "pass",
        (_TRAPS + "an_id_outlives_its_deadline_and_its_owner[sqlite]",),
    ),
    Mutant(
        "id-forgotten-early",
        "an id is forgotten while its caller may repeat it",
        "parti/entities/_runtime/repeats.py",
        "Repeats._until_ms",
        "longer_ms = limits.RECEIPT_MS_MIN if call.generated else self._remember_ms",
        "longer_ms = 0",
        (_TRAPS + "an_id_outlives_its_deadline_and_its_owner[sqlite]",),
    ),
    Mutant(
        "doubt-called-saved",
        "a commit without an answer counts as saved",
        "parti/entities/_runtime/committer.py",
        "Committer._write",
        "self.failure, otherwise = str(error), Outcome.UNKNOWN",
        "self.failure, otherwise = str(error), Outcome.SAVED",
        (_TRAPS + "a_commit_with_a_lost_answer_at_a_fenced_owner_is_unknown[sqlite]",),
    ),
    Mutant(
        "stale-row-claimed",
        "a reminder runs after it was deleted",
        "parti/entities/_runtime/due/agenda.py",
        "Agenda.changing",
        "self._changed[name] = self._turns",
        "pass",
        (_TRAPS + "a_scan_that_overlaps_a_deletion_does_not_run_the_reminder[sqlite]",),
    ),
    Mutant(
        "waiting-turns-run",
        "a move waits for all queued turns",
        "parti/entities/_runtime/admission.py",
        "Admission.until_leased",
        "if message.ending or cell.holding.dropped or not message.remaining:",
        "if cell.holding.dropped or not message.remaining:",
        (_TRAPS + "a_move_waits_only_for_the_turn_that_runs[sqlite]",),
    ),
    Mutant(
        "unsaved-state-shown",
        "an answer shows state that may never be saved",
        "parti/entities/_runtime/records.py",
        "until_saved",
        "await cell.unsaved.outcome()",
        "pass",
        (_TRAPS + "no_answer_reveals_unsaved_state[sqlite]",),
    ),
    Mutant(
        "refusal-fails-all",
        "one bad row fails the turns of others",
        "parti/entities/_runtime/committer.py",
        "Committer._isolate",
        "if len(effects) == 1:",
        "if effects:",
        (_TRAPS + "a_row_that_the_database_refuses_fails_alone[sqlite]",),
    ),
    Mutant(
        "load-undoes-turn",
        "a second load overwrites what a turn has done",
        "parti/entities/_runtime/memory.py",
        "Memory.load",
        "if cell.state:",
        "if False:",
        (_CALLS + "a_slow_second_load_does_not_undo_a_turn",),
    ),
    Mutant(
        "ids-not-derived",
        "a repeated shared call repeats its effects",
        "parti/entities/_model/proxy.py",
        "_derive",
        'if not call.id and outer.call.id != "":',
        "if False:",
        (_CALLS + "a_chain_interrupted_by_a_move_is_retried_without_a_second_effect",),
    ),
    Mutant(
        "ancestor-not-fenced",
        "the frozen owner of a parent writes after the split",
        "parti/entities/stores/sqlite.py",
        "_take",
        "database.execute(_DELETE_ANCESTORS, fence._asdict())",
        "pass",
        (_STORES + "a_descendant_fences_its_ancestors_and_no_other_partition[sqlite]",),
    ),
    Mutant(
        "late-commit-applied",
        "a commit that arrives late overwrites newer state",
        "parti/entities/stores/sqlite.py",
        "_commit",
        "passed = [one for one in writes if one.fence.token in stored]",
        "passed = list(writes)",
        (_TRAPS + "a_commit_that_arrives_late_changes_nothing[sqlite]",),
    ),
    Mutant(
        "exact-form-outlives-change",
        "an outdated exact form hides what a worker of 0.2 has saved",
        "parti/entities/_model/saved_fields.py",
        "_pop_current",
        "if name in fields and digest == xxh3_64_digest(fields[name])",
        "if name in fields",
        (_VALUES + "an_exact_form_is_ignored_after_release_0_2_has_changed_its_field",),
    ),
    Mutant(
        "failed-turn-kept",
        "the changes of a failed turn stay in memory",
        "parti/entities/_runtime/python/instances.py",
        "roll_back",
        "discard(cell)",
        "pass",
        (_INSTANCES + "the_index_is_rebuilt_after_a_failed_turn_and_after_deletion",),
    ),
    Mutant(
        "entity-tasks-untracked",
        "the tasks of an entity are neither cancelled nor logged",
        "parti/entities/_runtime/memory.py",
        "Memory.load",
        "track_tasks()",
        "pass",
        (_INSTANCES + "a_write_or_failure_of_a_task_is_logged[_fail-made-up]",),
    ),
    Mutant(
        "unsaved-entries-read",
        "a turn looks for the entries of the turn before it, which are not saved yet",
        "parti/entities/_runtime/logs.py",
        "_fetch",
        "await until_saved(cell)",
        "pass",
        (_LOGS + "concurrent_turns_read_the_unsaved_entries_of_their_predecessors[False]",),
    ),
    Mutant(
        "deleted-entries-orphaned",
        "the rows of a deleted log stay forever",
        "parti/entities/_runtime/logs.py",
        "record_logs",
        "delete_later(effect, bounds, bounds.end, now_ms)",
        "pass",
        (_LOGS + "deleting_and_appending_starts_a_new_log_and_old_rows_disappear[sqlite]",),
    ),
    Mutant(
        "stale-repair-applied",
        "a repair overwrites a turn that its operator has not seen",
        "parti/entities/_runtime/repairs.py",
        "Repairs._change_state",
        "if is_set and repair.revision not in (row.revision(), unconverted):",
        "if False:",
        (_REPAIRS + "a_repair_waits_for_the_running_turn_and_sees_its_change[python]",),
    ),
    Mutant(
        "poison-not-isolated",
        "a call that crashes the application fails its neighbors too",
        "parti_host/application.py",
        "Application._repeat",
        "elif job.losses >= limits.LOSSES_BEFORE_ALONE:",
        "elif False:",
        (_HOST + "a_poison_call_fails_alone",),
    ),
    Mutant(
        "route-forgets-doubt",
        "a call that may have run is reported as not executed",
        "parti_common/entities/attempts.py",
        "Attempts.pause_after",
        "self.doubt = _text(failure)",
        "pass",
        (_HOST + "a_lost_shared_call_is_never_reported_as_not_executed",),
    ),
)
