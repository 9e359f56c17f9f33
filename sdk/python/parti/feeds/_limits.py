"""The limits of feeds and their sources. Times in seconds, sizes in bytes or counts."""

from __future__ import annotations

from typing import Final

# Records of one partition that are read but not done. A single larger record is still accepted.
WINDOW_RECORDS_MAX: Final = 1_024
WINDOW_BYTES_MAX: Final = 1 << 20
FETCH_RECORDS_MAX: Final = 512
FETCH_BYTES_MAX: Final = 1 << 20
POSITION_CHARS_MAX: Final = 200

# Every commit is an entry of the Raft log.
COMMIT_EVERY_S_MIN: Final = 0.05
COMMIT_EVERY_S_MAX: Final = 2.0
CLUSTER_COMMITS_PER_S: Final = 200
COMMIT_BYTES_TARGET: Final = 256 << 10
COMMIT_S_MAX: Final = 5.0  # well below the handover deadline
CUT_COMMIT_S_MAX: Final = 0.5  # after a cut-off, when the sidecar may be gone

CALL_S_MAX: Final = 10.0  # the timeout of a call to a broker or the application's database
POLL_EVERY_S: Final = 5.0  # for the lag, and for a position that a user has set
STUCK_POLLS: Final = 12  # polls that find the same record undone, before it counts as stalled
REFUSED_PAUSE_S: Final = 5.0  # after a SourceError, which only a user can fix
LOG_EVERY_S: Final = 1.0  # at most one logged failure per feed
CANCEL_AGAIN_S: Final = 0.2
CANCELS_MAX: Final = 10

# After an owner has crashed, records run one at a time, at the cost of one commit each.
ISOLATED_AT_FIRST: Final = 16  # records after the first crash
ISOLATED_MAX: Final = 1_024  # records after a repeated crash
ISOLATED_POLLS_MAX: Final = 2  # polls without an error, after which isolation ends anyway
CRASHES_MAX: Final = 3  # of one record, before it becomes a dead letter
CRASH_BACKOFF_S: Final = 1.0  # quadruples with every crash
CRASH_BACKOFF_S_MAX: Final = 900.0
SUSPECT_WAIT_S_MAX: Final = 30.0  # for another suspect at the same worker to finish
