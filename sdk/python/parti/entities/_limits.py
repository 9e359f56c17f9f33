"""All limits and intervals of entities."""

from __future__ import annotations

from typing import Final

NAME_BYTES_MAX: Final = 512  # of a kind or reminder; both must fit in an index entry with the key
STATE_BYTES_WARNING: Final = 64 << 10  # encoding a larger state blocks the event loop noticeably
VALUE_BYTES_MAX: Final = 1 << 20  # of a state, an answer, a tell or a reminder
EXACT_BYTES_MAX: Final = 8 << 20  # of a state together with the exact forms of its fields
TURN_BYTES_MAX: Final = 16 << 20  # of all tells and reminders of one turn
ROW_BYTES: Final = 256  # overhead that is counted for each row, in addition to its data

# A shared call of depth d is admitted while fewer than PLACES * (d + 1) run. Callers therefore
# cannot use up the slots that their callees need, and the last PLACES credits remain for turns.
PLACES: Final = 512
DEPTH_MAX: Final = 6
CREDITS: Final = PLACES * (DEPTH_MAX + 2)
CALLS_PER_ENTITY_MAX: Final = 2_048  # half of the credits
CALLS_PER_SLOW_ENTITY_MAX: Final = 64  # a quarter of the sidecar's window for a partition
SLOW_ENTITY_WAIT_S: Final = 1.0  # an entity is slow when a call beyond that limit waits this long
SHARED_PER_ENTITY_MAX: Final = 128  # running shared calls, and as many more for each depth
AWAITED_CALL_S: Final = 5.0  # then a turn is assumed to wait for the call in its task
BUSY_PAUSE_S: Final = 0.02  # before retrying a "busy" call; doubles each time, with jitter
BUSY_PAUSE_S_MAX: Final = 1.0

CLOCKS_APART_MS_MAX: Final = 30_000
RECEIPT_MS_MIN: Final = 2 * CLOCKS_APART_MS_MAX  # receipt lifetime after a call's deadline
RECEIPTS_BYTES_MAX: Final = 512 << 20
AWAKE_BYTES_MAX: Final = 256 << 20
YOUNG_OBJECTS: Final = 50_000  # allocations between two runs of the garbage collector

STORE_CALL_S_MAX: Final = 15.0
STORE_PAUSE_S: Final = 0.1
GIVE_BACK_S: Final = 0.25
LEASE_PAUSE_S: Final = 0.05
RETAKE_PAUSE_S: Final = 1.0
TAKE_S_MAX: Final = 5.0  # retry an unreachable store this long, then release the partition
COMMIT_BYTES_TARGET: Final = 4 << 20
BATCH_ITEMS_MAX: Final = 256  # entities loaded, or partitions taken or polled, in one query
TIDY_EVERY_S: Final = 5.0  # interval for evicting idle data and rescanning for due rows
LOG_EVERY_S: Final = 5.0

SPAN_S_MAX: Final = 1_000 * 365 * 86_400
POLL_PAUSE_S: Final = 0.002
POLL_OVERLAP_MS: Final = 1_000  # longer than a commit usually takes
DUE_ENTITIES_MAX: Final = 1_024  # entities that are running reminders and tells, per worker
DUE_ENTITIES_PER_PARTITION_MAX: Final = 128  # each uses one message of the sidecar's window
DUE_PER_ENTITY_MAX: Final = 256  # claimed rows; the rest stay in the store
DUE_BYTES_MAX: Final = 64 << 20  # of claimed rows; above it, each entity claims one at a time
BACKLOG_ROWS_MIN: Final = 8  # an entity with this many claimed rows is polled separately
DUE_MESSAGE_TIMEOUT_S: Final = 600.0
DUE_RETRY_MS: Final = 1_000
DUE_RETRY_DOUBLINGS: Final = 9
CRASH_RETRY_MS: Final = 15_000  # after a turn that did not finish; jitter up to doubles it
CRASH_RETRY_QUADRUPLINGS: Final = 5  # at most 4 to 9 hours
CRON_MISSED_MAX: Final = 1_000  # `missed_ticks` stops counting here
HINTS_MAX: Final = 4_096  # messages in flight that notify other owners of new rows
HINT_TIMEOUT_S: Final = 5.0
