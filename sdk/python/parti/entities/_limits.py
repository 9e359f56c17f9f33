"""Every limit and interval of entities, in one place."""

from __future__ import annotations

from typing import Final

NAME_BYTES_MAX: Final = 512  # of a kind or a reminder: both fit into an index entry with the key
STATE_BYTES_WARNING: Final = 64 << 10  # the loop stands still while state is decoded
VALUE_BYTES_MAX: Final = 1 << 20  # of a state, an answer, a tell or a reminder
EXACT_BYTES_MAX: Final = 8 << 20  # of a state together with the exact forms of its fields
TURN_BYTES_MAX: Final = 16 << 20  # of all tells and reminders of one turn
ROW_BYTES: Final = 256  # what a row counts beside its data

# A shared call of depth d is admitted while fewer than PLACES * (d + 1) run. So a deeper call
# always finds a place that those who wait for it cannot take, and the last places are for turns.
PLACES: Final = 512
DEPTH_MAX: Final = 6
CREDITS: Final = PLACES * (DEPTH_MAX + 2)
CALLS_PER_ENTITY_MAX: Final = 2_048  # half of the credits
CALLS_PER_SLOW_ENTITY_MAX: Final = 64  # a quarter of the sidecar's window for a partition
SLOW_ENTITY_WAIT_S: Final = 1.0  # an entity is slow when a call beyond that limit waits this long
SHARED_PER_ENTITY_MAX: Final = 128  # running shared calls, and as many more for each depth
AWAITED_CALL_S: Final = 5.0  # then a turn is assumed to wait for the call in its task
BUSY_PAUSE_S: Final = 0.02  # doubled each time, jittered
BUSY_PAUSE_S_MAX: Final = 1.0

CLOCKS_APART_MS_MAX: Final = 30_000
RECEIPT_MS_MIN: Final = 2 * CLOCKS_APART_MS_MAX  # after the deadline of a call
RECEIPTS_BYTES_MAX: Final = 512 << 20
AWAKE_BYTES_MAX: Final = 256 << 20
YOUNG_OBJECTS: Final = 50_000  # between two runs of the garbage collector

STORE_CALL_S_MAX: Final = 15.0
STORE_PAUSE_S: Final = 0.1
GIVE_BACK_S: Final = 0.25
LEASE_PAUSE_S: Final = 0.05
RETAKE_PAUSE_S: Final = 1.0
TAKE_S_MAX: Final = 5.0  # then the partition is given back, for a pod that reaches the database
COMMIT_BYTES_TARGET: Final = 4 << 20
BATCH_ITEMS_MAX: Final = 256  # entities read, or partitions taken or looked at, in one query
TIDY_EVERY_S: Final = 5.0  # and so often all partitions are searched for tells whose bell was lost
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
