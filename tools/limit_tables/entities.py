"""The limits of entities and their host."""

from parti import _limits as sdk
from parti.entities import _limits as entities
from parti.entities._runtime.hello import HELLO_BYTES_MAX
from parti.entities.stores._pages import PAGE_BYTES
from parti.entities.stores._scan import PAGE_ROWS
from parti_common.formats.nesting import NESTING_LEVELS_MAX
from parti_host import limits as host
from tools.limit_tables.rows import (
    BOUNDARY_TEST,
    ENTITY_TEST,
    row,
    size,
    span,
)

_TURN_FAILS = "The turn fails."
_FAILURE_LOGS = "parti/entities/test_failure_logs.py"
_MAPS = "parti/entities/maps/test_limits.py"
_NESTING = "parti/entities/test_nesting.py::test_"
_RETRIED = "The SDK waits and tries again."

_HELD_MAX = entities.COMMON_CREDITS - entities.CREDITS_PER_DEPTH * (entities.DEPTH_MAX + 1)

ENTITIES = (
    row(
        "A key, which must not be empty or contain NUL",
        size(sdk.KEY_BYTES_MAX),
        "The call is refused.",
        f"{ENTITY_TEST}[key]",
    ),
    row(
        "The name of a kind, a method, a log or a reminder",
        size(entities.NAME_BYTES_MAX),
        "It is refused.",
        f"{ENTITY_TEST}[reminder name]",
    ),
    row(
        "The state, an answer, a tell, a reminder, or an entry of a log, each as it is encoded",
        size(entities.VALUE_BYTES_MAX),
        _TURN_FAILS,
        *(f"{ENTITY_TEST}[{case}]" for case in ("state", "answer", "tell", "entry")),
    ),
    row(
        "A Python state together with the exact forms that keep its values' classes",
        size(entities.EXACT_BYTES_MAX),
        _TURN_FAILS,
        "parti/entities/test_boundaries.py::test_a_state_with_its_exact_forms_has_a_limit",
    ),
    row(
        "Nesting in a state, an argument, a result or an entry",
        f"{NESTING_LEVELS_MAX} levels",
        "It is refused, like a circular value. Python refuses it only once it reaches the "
        "interpreter's recursion limit.",
        f"{_NESTING}a_value_at_the_limit_works_in_every_place",
        f"{_NESTING}a_deeper_value_is_refused_only_by_the_name_of_the_limit",
    ),
    row(
        "The `version` of a class; one less if it has logs or maps",
        entities.VERSION_MAX,
        "The class is refused.",
        f"{ENTITY_TEST}[version]",
    ),
    row(
        "The entities and entries of a kind that a starting worker searches for a dropped field",
        f"{entities.SEARCHED_ROWS_MAX:,} rows, or {size(entities.SEARCHED_BYTES_MAX)}",
        "The field counts as having values, so a release that also adds a field does not start.",
        "parti/entities/test_renames.py::test_a_search_that_reaches_its_limit_refuses",
    ),
    row(
        "The delay or the period of a reminder",
        f"{entities.SPAN_S_MAX // (365 * 86_400):,} years",
        _TURN_FAILS,
        f"{ENTITY_TEST}[delay]",
    ),
    row(
        "All chunks of one turn together",
        size(entities.CHUNKS_BYTES_MAX),
        _TURN_FAILS,
        f"{ENTITY_TEST}[chunks]",
    ),
    row(
        "The reminders and tells that `erase_entity` deletes",
        entities.ERASED_DUE_MAX,
        "The call fails, and nothing is deleted. `parti entities delete --erase` has no limit.",
        "parti/entities/test_erasure.py::test_an_impossible_erasure_changes_nothing",
    ),
    row(
        f"The tells, reminders and entries of one turn, with {size(entities.ROW_BYTES)} for each",
        size(entities.TURN_BYTES_MAX),
        _TURN_FAILS,
        f"{ENTITY_TEST}[turn]",
        f"{_MAPS}{BOUNDARY_TEST}[write]",
    ),
    row(
        "One read of a log",
        size(entities.LOG_READ_BYTES_MAX),
        "The read raises an error.",
        f"{ENTITY_TEST}[read]",
    ),
    row(
        "A key of a map, which must not be empty or contain NUL",
        size(entities.MAP_KEY_BYTES_MAX),
        "The read or the assignment raises an error.",
        f"{_MAPS}{BOUNDARY_TEST}[key]",
    ),
    row(
        "A value of a map, as it is encoded with the map's name",
        size(entities.MAP_ENTRY_BYTES_MAX),
        _TURN_FAILS,
        f"{_MAPS}{BOUNDARY_TEST}[value]",
    ),
    row(
        "A page of a map",
        f"{entities.MAP_PAGE_MAX:,} entries",
        "The read raises an error.",
        f"{_MAPS}{BOUNDARY_TEST}[page]",
    ),
    row(
        "The saved entries of maps that one call reads, replaces or deletes, with "
        f"{size(entities.ROW_BYTES)} for each key; in a subscription, per state",
        f"{size(entities.MAP_CALL_BYTES_MAX)}, so "
        f"{entities.MAP_CALL_BYTES_MAX // entities.ROW_BYTES:,} keys at most",
        "The read or the assignment raises an error, or the turn fails.",
        *(f"{_MAPS}{BOUNDARY_TEST}[{case}]" for case in ("keys", "read")),
    ),
    row(
        "The old entries of maps that are kept for running shared methods",
        f"{size(entities.MAP_ENTITY_CHANGES_BYTES_MAX)} for an entity and "
        f"{size(entities.MAP_CHANGES_BYTES_MAX)} for a worker",
        'The oldest are dropped, and a read that needs them fails with "repeat the call".',
        f"{_MAPS}::test_a_shared_method_fails_once_too_many_old_entries_are_kept_for_it",
    ),
    row(
        "Shared methods that call each other",
        f"{entities.DEPTH_MAX} levels below the first",
        "The call is refused.",
        f"{ENTITY_TEST}[depth]",
    ),
    row(
        "Calls that wait for one entity",
        f"{entities.CALLS_PER_ENTITY_MAX:,}",
        _RETRIED,
        "parti/entities/test_calls.py::test_the_caller_retries_while_a_limit_is_exceeded",
    ),
    row(
        "Shared methods that run at once",
        f"{entities.SHARED_PER_ENTITY_MAX} for an entity and {entities.PLACES} for a worker; each "
        "further level of calls allows as many more. Once the worker has only "
        f"{entities.PLACES // 2} left, an entity gets no more than remain free",
        _RETRIED,
        "parti/entities/test_backlogs.py::test_slow_shared_calls_of_one_entity_are_limited",
        "parti/entities/test_calls.py::test_call_chains_finish_when_they_outnumber_the_credits",
    ),
    row(
        "Subscriptions",
        f"{entities.SUBSCRIPTIONS_PER_PARTITION_MAX} for a partition and "
        f"{entities.SUBSCRIPTIONS_MAX:,} for a worker",
        _RETRIED,
        "parti/entities/test_generators.py::test_subscriptions_have_their_own_limit",
    ),
    row(
        "Shared methods and subscriptions of one worker together; those of its busiest key count "
        "three times",
        f"At least {_HELD_MAX:,}"
        f"; each further level of calls allows {entities.CREDITS_PER_DEPTH} more",
        _RETRIED,
        "parti/entities/test_admission.py::"
        "test_each_depth_is_admitted_and_delivered_beside_all_lower_ones",
    ),
    row(
        "Running resumable turns of one worker",
        entities.RESUMABLE_TURNS_MAX,
        _RETRIED,
        "parti/entities/test_resumable.py::test_a_worker_runs_a_limited_number_of_resumable_turns",
    ),
    row(
        "Memory for remembered calls at one worker",
        f"{size(entities.RECEIPTS_BYTES_MAX)}; {size(host.SHARED_BYTES_MAX)} at an entity host",
        _RETRIED,
        "parti/entities/test_calls.py::test_the_caller_retries_while_a_limit_is_exceeded",
    ),
    row(
        "Entities that run reminders or tells at once",
        f"{entities.DUE_ENTITIES_PER_PARTITION_MAX} for a partition and "
        f"{entities.DUE_ENTITIES_MAX:,} for a worker",
        f"They take turns: after {span(entities.DUE_PLACE_MS)}, an entity goes to the back.",
        "parti/entities/test_boundaries.py::test_entities_beyond_the_limit_run_their_tells_later",
    ),
    row(
        "Entities that have gone to the back, and wait for their next turn",
        f"{entities.DUE_RESTING_PER_PARTITION_MAX:,} for a partition",
        "Further ones keep their place until they have run all their reminders and tells.",
        "parti/entities/tells/test_fairness.py::test_above_the_limit_an_entity_keeps_its_place",
    ),
    row(
        "The pause of `RetryAfter`",
        f"1 ms to {entities.RETRY_AFTER_S_MAX // 86_400} days",
        "The nearest of these limits applies.",
        "parti/entities/tells/test_attempts.py::test_a_pause_is_clamped",
    ),
    row(
        "Due reminders and tells in a worker's memory",
        f"{size(entities.DUE_BYTES_MAX)}, and one more for each running entity",
        "The others stay in the database.",
        "parti/entities/database/test_draining.py::test_a_backlog_stays_within_its_budget",
    ),
    row(
        "Tells that a worker reads ahead, after the failing one before them has succeeded",
        size(entities.READ_AHEAD_BYTES_MAX),
        "The others count as due tells.",
        "parti/entities/tells/test_backlog_memory.py::test_a_recovering_backlog_reads_little_ahead",
    ),
    row(
        "Entities whose reminders and tells wait for a pod with a higher version",
        f"{entities.DUE_WAITING_PER_PARTITION_MAX:,} for a partition",
        "Further ones count as running, so they can delay those of other entities.",
        "parti/entities/versions/test_tells.py::test_tells_above_the_limit_keep_their_order",
    ),
    row(
        "Turns that a worker has run and remembers, because they wait for newer code",
        f"{entities.WAITING_TURNS_MAX:,}",
        "The least recently retried one is forgotten, so its next retry runs the method again.",
        "parti/entities/test_waiting_turns.py::test_the_least_recently_retried_turn_is_forgotten",
    ),
    row(
        "The time for one call to the database",
        span(entities.DATABASE_CALL_S_MAX * 1000),
        "The worker logs a warning and tries again. A commit is still applied only once.",
        "parti/entities/test_boundaries.py::test_a_database_call_that_hangs_is_repeated",
    ),
    row(
        "The different failures whose traceback a worker logs",
        f"{sdk.FAILURES_LOGGED_MAX} in {span(entities.LOG_EVERY_S * 1000)}, or in "
        f"{span(sdk.FAILURE_LOG_EVERY_MS)} for Python calls without interceptors",
        "More are only counted, as are repeats of a failure.",
        f"{_FAILURE_LOGS}::test_the_different_failures_of_an_interval_are_limited",
    ),
    row(
        "The names of a worker's kinds and shared methods, together",
        f"about {HELLO_BYTES_MAX:,} bytes",
        "The worker logs a warning. Each release counts as raising a version, and some shared "
        "methods can wait behind turns.",
        "parti/entities/test_many_kinds.py::test_a_worker_with_many_kinds_serves",
    ),
    row(
        "A page of rows that `export` or `check` reads from the database",
        f"{PAGE_ROWS} rows, or up to the row that reaches {size(PAGE_BYTES)}",
        "The next page has the rest. Filling a query table has the same limit of bytes.",
        "parti/entities/test_scan_pages.py::"
        "test_pages_of_states_and_reminders_end_at_the_limit_of_bytes",
    ),
)

HOST = (
    row(
        "The manifest",
        size(host.MANIFEST_BYTES_MAX),
        "The host refuses the application.",
        f"{ENTITY_TEST}[manifest]",
    ),
    row(
        "An answer line",
        size(host.LINE_BYTES_MAX),
        _TURN_FAILS,
        "parti_host/test_failures.py::test_a_wrong_line_fails_only_its_own_turn",
    ),
    row(
        "The times that the connection to the application breaks during one call",
        host.LOSSES_MAX,
        "The call fails. If its partition has moved meanwhile, its outcome is unknown.",
        "parti_host/test_failures.py::test_a_poison_call_fails_alone",
    ),
    row(
        "The time for a probe of the application",
        span(host.PROBE_TIMEOUT_S * 1000),
        f"After {host.PROBE_FAILURES_MAX} failures in a row, the host detaches. It first waits for "
        "`worker_silence_ms`, and for the timeout of a running turn.",
        "parti_host/test_failures.py::"
        "test_a_silent_application_is_given_up_after_the_sidecars_silence",
        "parti_host/test_failures.py::"
        "test_a_silent_application_is_given_up_when_its_turn_has_timed_out",
    ),
)
