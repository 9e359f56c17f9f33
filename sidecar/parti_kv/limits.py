"""All limits of the store. Times are in ms, sizes in bytes or counts.

Limits that are checked while applying a command must be equal on every member. They are therefore
constants, except `bytes_max`, which is part of the replicated state.
"""

KEY_BYTES_MAX = 1 << 10
VALUE_BYTES_MAX = 1 << 20
STORE_BYTES_MAX = 32 << 20  # default of the configurable size limit
# Upper bound of that limit. A snapshot is held in memory as a whole, and several may exist at once
# with a slow disk or a new member.
STORE_BYTES_MAX_MAX = 40 << 20
RECORD_OVERHEAD_BYTES = 128  # added to the size of each key, lock ticket and session

BATCH_OPS_MAX = 1_024
BATCH_BYTES_MAX = 2 << 20  # The limit on a batch's keys, values and transactions together.

COMPARES_MAX = 64  # the most comparisons in one transaction
TXN_OPS_MAX = 128  # the most operations in one branch of a transaction
TXN_ANSWER_BYTES_MAX = 1 << 20

SESSIONS_MAX = 65_536
SESSION_TTL_MS_MIN = 1_000
SESSION_TTL_MS_MAX = 3_600_000
DEDUP_WINDOW = 1_024  # unacknowledged results that are kept per session
ANSWERS_KEPT_MAX = 1 << 20  # unacknowledged results of all sessions together

LOCK_TICKETS_MAX = 1_024  # the most sessions that hold or wait for one lock
LOCKS_MAX = 65_536

HISTORY_EVENTS_MAX = 65_536
HISTORY_BYTES_MAX = 16 << 20
# Target size of one batch of changes sent to a watch; exceeded to complete a revision.
CHANGES_BYTES_TARGET = 1 << 20

RANGE_ITEMS_MAX = 1_000
RANGE_BYTES_MAX = 1 << 20
SNAPSHOT_CHUNK_BYTES = 256 << 10
