"""The limits of the store and of items."""

from parti import _limits as sdk
from parti_common.formats import items
from parti_common.formats.nesting import NESTING_LEVELS_MAX
from parti_common.text.yaml_aliases import EXPANDED_BYTES_MAX, EXPANSION_MAX
from parti_common.text.yaml_loader import DEPTH_MAX
from parti_kv import limits as kv
from parti_shard.kv import access
from parti_sidecar.admin_api import backups
from parti_sidecar.kv_api import watches
from tools.limit_tables.rows import (
    INVALID,
    OVERLOADED,
    SIDECAR_TEST,
    TOO_LARGE,
    row,
    setting,
    size,
    span,
)

_STORE = "parti_kv/test_store.py::test_"
_WATCHES = "parti/_kv/test_many_watches.py::test_"

STORE = (
    row(
        "A key, or the name of a lock",
        size(kv.KEY_BYTES_MAX),
        TOO_LARGE,
        *(f"{SIDECAR_TEST}[{case}]" for case in ("store key", "lock name", "http key")),
    ),
    row(
        "A value",
        size(kv.VALUE_BYTES_MAX),
        TOO_LARGE,
        *(f"{SIDECAR_TEST}[{case}]" for case in ("value", "http value")),
    ),
    row(
        f"All keys, values, locks and sessions, with {size(kv.RECORD_OVERHEAD_BYTES)} for each",
        f"{setting('kv_bytes_max', size(kv.STORE_BYTES_MAX))}; "
        f"at most {size(kv.STORE_BYTES_MAX_MAX)}",
        "Writes that need more room fail with `STORE_FULL`.",
        "parti/_kv/test_client.py::test_a_full_store_refuses_writes",
    ),
    row("The compares of a transaction", kv.COMPARES_MAX, INVALID, f"{SIDECAR_TEST}[compares]"),
    row("The actions in each of its branches", kv.TXN_OPS_MAX, INVALID, f"{SIDECAR_TEST}[actions]"),
    row(
        "A whole transaction",
        f"{size(sdk.KV_TXN_BYTES_MAX)}; over HTTP, the limit of a body",
        TOO_LARGE,
        f"{SIDECAR_TEST}[transaction]",
    ),
    row(
        "The values that a transaction reads",
        size(kv.TXN_ANSWER_BYTES_MAX),
        f"{TOO_LARGE}, and nothing changes.",
        f"{SIDECAR_TEST}[transaction reads]",
    ),
    row(
        "A page of a range",
        f"{kv.RANGE_ITEMS_MAX:,} keys or {size(kv.RANGE_BYTES_MAX)}",
        "The page says that more follow.",
        f"{_STORE}a_page_is_bounded_in_bytes_and_items",
    ),
    row(
        "The time that the sidecar waits for a read or a write",
        f"{span(access.TIMEOUT_MS_MAX)}; {span(access.TIMEOUT_MS)} if the request names none",
        "`DEADLINE_EXCEEDED`, also if the request has a longer timeout.",
        "parti_shard/kv/test_access.py::test_a_timeout_above_the_limit_is_shortened",
    ),
    row(
        "The writes of a session without an acknowledged answer",
        f"{kv.DEDUP_WINDOW:,}; {kv.ANSWERS_KEPT_MAX:,} for all sessions",
        f"{OVERLOADED}. The SDK waits.",
        f"{_STORE}the_window_of_unacknowledged_writes_is_bounded",
        f"{_STORE}all_kept_answers_are_bounded",
    ),
    row(
        "Pending batches of reads, and of writes, at one sidecar",
        f"{access.PENDING_MAX:,}; {size(access.PENDING_BYTES_MAX)} of writes",
        f"{OVERLOADED}. The SDK waits.",
        "parti_shard/kv/test_access.py::test_requests_beyond_the_pending_limit_are_refused",
        "parti_shard/kv/test_access.py::test_waiting_bytes_are_bounded",
    ),
    row("Sessions", kv.SESSIONS_MAX, "`STORE_FULL`", f"{_STORE}sessions_are_bounded"),
    row(
        "The TTL of a session or a lock",
        f"{span(kv.SESSION_TTL_MS_MIN)} to {span(kv.SESSION_TTL_MS_MAX)}",
        INVALID,
        *(f"{SIDECAR_TEST}[{case}]" for case in ("ttl", "http ttl")),
    ),
    row("Locks", kv.LOCKS_MAX, "`STORE_FULL`", f"{_STORE}locks_and_queues_are_bounded"),
    row(
        "The holder and the waiters of one lock together",
        kv.LOCK_TICKETS_MAX,
        "`STORE_FULL`",
        f"{_WATCHES}a_full_queue_of_tasks_gets_the_lock_in_turn",
    ),
    row(
        "Watches of keys at one sidecar",
        f"{watches.WATCHERS_MAX:,} over gRPC, and as many over HTTP",
        OVERLOADED,
        f"{_WATCHES}all_permitted_watches_yield_and_leave_room_for_calls_and_locks",
    ),
    row(
        "Waits for locks and watches of locks at one sidecar",
        f"{watches.WATCHERS_MAX:,} over gRPC, and as many over HTTP",
        OVERLOADED,
        f"{_WATCHES}a_waiter_beyond_the_limit_raises_and_leaves_the_queue",
    ),
    row(
        "[Backups](../run/backups.md) that one sidecar sends at once",
        backups.RUNNING_MAX,
        OVERLOADED,
        "parti_sidecar/membership/test_restore.py::"
        "test_unread_backups_are_limited_in_number_and_time",
    ),
    row(
        "The changes that a member keeps for watches",
        f"{kv.HISTORY_EVENTS_MAX:,} or {size(kv.HISTORY_BYTES_MAX)}",
        "A watch that is further behind ends with `COMPACTED`.",
        "parti_kv/test_parts.py::test_history_is_bounded_in_number",
        "parti_kv/test_parts.py::test_history_is_bounded_in_bytes",
    ),
)

ITEMS = (
    row(
        "The name of an item", size(items.NAME_BYTES_MAX), "It is refused.", f"{SIDECAR_TEST}[item]"
    ),
    row("Its weight", items.WEIGHT_MAX, "It is refused.", f"{SIDECAR_TEST}[item weight]"),
    row(
        "Its weight and data as JSON",
        size(items.VALUE_BYTES_MAX),
        "It is refused.",
        f"{SIDECAR_TEST}[item data]",
    ),
    row(
        "Nesting in its data",
        f"{NESTING_LEVELS_MAX} levels",
        "It is refused, like circular data. An item that is stored with deeper data runs with all "
        "of it, or fails if its worker cannot read it.",
        "parti/entities/test_nesting.py::test_the_data_of_an_item_has_the_same_limit",
        "parti/test_items.py::test_stored_data_of_any_depth_is_read_whole_or_its_item_fails",
    ),
    row("The items in one HTTP request", items.BATCH_ITEMS, "413", f"{SIDECAR_TEST}[http items]"),
    row(
        "The items that a PartiCluster declares",
        items.DECLARED_MAX,
        "The list is refused.",
        "parti_sidecar/admin_api/test_declared_items.py::test_only_declared_items_follow_the_list",
        "parti_sidecar/admin_api/test_declared_items.py::test_a_wrong_list_changes_nothing",
    ),
    row(
        "What YAML aliases repeat in one item, or in a manifest for `convert` or `restore`",
        f"{size(EXPANDED_BYTES_MAX)}, or {EXPANSION_MAX} times its own size if that is more",
        "The command refuses the file.",
        "parti_common/text/test_yaml_aliases.py::test_aliases_expand_up_to_the_limit",
    ),
    row(
        "Nesting in such a YAML file",
        f"{DEPTH_MAX} levels, or fewer if Python's recursion limit is reached first",
        "The command refuses the file.",
        "parti_common/text/test_yaml_loader.py::test_nesting_is_accepted_up_to_the_limit",
    ),
)
