"""Mutants of remembered calls whose answers stay in the database."""

from typing import Final

from tests.mutants.mutant import Mutant

_ANSWERS: Final = "tests/parti/entities/receipts/test_saved_answers.py::test_"
_CONTRACT: Final = "tests/parti/entities/test_store_contract.py::test_"
_TABLE: Final = "tests/parti/entities/receipts/test_packed_table.py::test_"
_HOST: Final = "tests/parti_host/test_memory_budget.py::test_"

RECEIPTS: Final = (
    Mutant(
        "saved-call-not-indexed",
        "a call runs again once its answer is saved",
        "parti/entities/_runtime/indexed_receipts.py",
        "IndexedReceipts.saved",
        "self._index(receipts, place)",
        "pass",
        (_ANSWERS + "only_a_repeat_beyond_the_cache_makes_a_query",),
    ),
    Mutant(
        "unsaved-call-ignored",
        "a call runs again while its commit is under way",
        "parti/entities/_runtime/indexed_receipts.py",
        "IndexedReceipts.saving",
        "self._unsaved.setdefault(name, answer)",
        "pass",
        (_ANSWERS + "a_repeat_of_an_unsaved_turn_waits_for_its_commit",),
    ),
    Mutant(
        "missed-id-stays-absent",
        "an id that was just missed counts as new after its answer is saved",
        "parti/entities/_runtime/indexed_receipts.py",
        "IndexedReceipts.saving",
        'self._absent = b""',
        "pass",
        (_ANSWERS + "a_call_that_is_cancelled_while_its_entity_loads_does_not_run",),
    ),
    Mutant(
        "unread-answer-refused",
        "a call that has run is reported as not executed",
        "parti/entities/_runtime/repeats.py",
        "Repeats.read",
        'raise InterruptedCallError(f"{request.call.call} has run before, but {error}") from None',
        "raise BusyError(str(error)) from None",
        (_ANSWERS + "a_failed_read_is_an_unknown_outcome[sell]",),
    ),
    Mutant(
        "missing-answer-refused",
        "a call whose row is missing is reported as not executed",
        "parti/entities/_runtime/repeats.py",
        "Repeats.read",
        "raise InterruptedCallError(text)",
        "raise BusyError(text)",
        (_ANSWERS + "a_call_whose_row_was_deleted_does_not_run_again[sqlite]",),
    ),
    Mutant(
        "answer-of-another-id",
        "a row counts although it lacks the call's id",
        "parti/entities/_runtime/indexed_receipts.py",
        "IndexedReceipts._read",
        "if name not in answers:",
        "if not answers:",
        (_ANSWERS + "a_call_whose_row_was_deleted_does_not_run_again[sqlite]",),
    ),
    Mutant(
        "id-expires-in-outage",
        "a repeat waits for the database until its id expires, and then runs",
        "parti/entities/_runtime/indexed_receipts.py",
        "IndexedReceipts._read",
        "self._awaited[name] = (place, slot)",
        "pass",
        (_ANSWERS + "an_id_does_not_expire_while_its_repeat_waits_for_the_database",),
    ),
    Mutant(
        "cached-answer-outlives-restore",
        "a repeat gets an answer that a restore has undone",
        "parti/entities/_runtime/indexed_receipts.py",
        "IndexedReceipts.__init__",
        "self._take = fence.token.to_bytes(8)",
        'self._take = b""',
        (_ANSWERS + "a_row_that_was_cached_before_a_restore_is_not_used_after_it",),
    ),
    Mutant(
        "later-pages-not-read",
        "a new owner forgets the calls behind a page of large answers",
        "parti/entities/_runtime/saved_rows.py",
        "SavedRows._read_page",
        "is_full = len(rows) == rows_max or size_bytes >= limits.RECEIPT_PAGE_BYTES",
        "is_full = len(rows) == rows_max",
        (_ANSWERS + "a_take_reads_all_pages_while_other_partitions_serve",),
    ),
    Mutant(
        "answer-cache-unbounded",
        "saved answers fill the worker's memory",
        "parti/entities/_runtime/saved_rows.py",
        "SavedRows.cache",
        "while self._cache_bytes > limits.RECEIPT_CACHE_BYTES_MAX:",
        "while False:",
        (_ANSWERS + "only_a_repeat_beyond_the_cache_makes_a_query",),
    ),
    Mutant(
        "dropped-partition-indexed",
        "a partition that has left keeps a part of the budget for receipts",
        "parti/entities/_runtime/writes.py",
        "confirm",
        "if write.receipts and not held.dropped:",
        "if write.receipts:",
        (_ANSWERS + "a_commit_that_ends_after_its_partition_has_left_keeps_no_memory",),
    ),
    Mutant(
        "key-across-records",
        "bytes of other records count as a call's id",
        "parti/entities/_runtime/packed_table.py",
        "PackedTable.get",
        "if at % _RECORD.size == 0:",
        "if True:",
        (_TABLE + "the_end_of_a_key_and_the_start_of_its_value_are_no_key",),
    ),
    Mutant(
        "own-store-bypassed",
        "receipts are read past a store that encrypts them",
        "parti/entities/stores/_completeness.py",
        "check_complete",
        'if callable(inspect.getattr_static(store, "receipts", None)):',
        "if False:",
        (_CONTRACT + "a_store_that_would_save_answers_unencrypted_is_refused",),
    ),
    Mutant(
        "host-budgets-add-up",
        "idle entities and remembered calls together exceed the host's container",
        "parti/entities/_runtime/memory.py",
        "Memory.trim",
        "if common.shared_bytes_max:",
        "if False:",
        (_HOST + "idle_entities_leave_before_calls_are_refused",),
    ),
)
