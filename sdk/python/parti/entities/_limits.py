"""Every limit and interval of entities, in one place."""

from __future__ import annotations

from typing import Final

NAME_BYTES_MAX: Final = 512  # of a kind or a reminder: both fit into an index entry with the key
STATE_BYTES_WARNING: Final = 64 << 10  # the loop stands still while state is decoded
VALUE_BYTES_MAX: Final = 1 << 20  # of a state, an answer, a tell or a reminder
TURN_BYTES_MAX: Final = 16 << 20  # of all tells and reminders of one turn
ROW_BYTES: Final = 256  # what a row counts beside its data

# A shared call of depth d is admitted while fewer than PLACES * (d + 1) run. So a deeper call
# always finds a place that those who wait for it cannot take, and the last places are for turns.
PLACES: Final = 512
DEPTH_MAX: Final = 6
CREDITS: Final = PLACES * (DEPTH_MAX + 2)
CALLS_PER_ENTITY_MAX: Final = 2_048  # one slow entity leaves credits for the others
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
LOOK_PAUSE_S: Final = 0.002
DUE_RUNNING_MAX: Final = 1_024
DUE_RUNNING_PER_PARTITION_MAX: Final = 256
DUE_RETRY_MS: Final = 1_000
DUE_RETRY_DOUBLINGS: Final = 9
BELLS_MAX: Final = 4_096
