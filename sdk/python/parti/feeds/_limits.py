"""The limits of feeds and their sources. Times in seconds, sizes in bytes or counts."""

from typing import Final

from parti_common.net.backoff import Schedule

# Records of one partition that are read but not done. A single larger record is still accepted.
WINDOW_RECORDS_MAX: Final = 1_024
WINDOW_BYTES_MAX: Final = 1 << 20
FETCH_RECORDS_MAX: Final = 512
FETCH_BYTES_MAX: Final = 1 << 20
POSITION_CHARS_MAX: Final = 200

# The shortest interval between checkpoint commits, each of which is an entry in the Raft log.
COMMIT_EVERY_S_MIN: Final = 0.05
COMMIT_EVERY_S_MAX: Final = 2.0
CLUSTER_COMMITS_PER_S: Final = 200
COMMIT_BYTES_TARGET: Final = 256 << 10
# Timeout of a checkpoint commit, well below the deadline for handing over a partition.
COMMIT_S_MAX: Final = 5.0
# Timeout of the final checkpoint commit after an abrupt loss of the partition, when the sidecar may
# be gone.
CUT_COMMIT_S_MAX: Final = 0.5
# How long a reader that stops waits to learn how far it has seen a log that partitions share.
FLUSH_S_MAX: Final = 1.0

CALL_S_MAX: Final = 10.0  # the timeout of a call to a broker or the application's database
# Interval for measuring a feed's lag and checking whether a user has set its position.
POLL_EVERY_S: Final = 5.0
# A feed counts as stalled once this many polls have found the same record unfinished.
STUCK_POLLS: Final = 12
# Delay before retrying after a SourceError, which only a user can fix.
REFUSED_PAUSE_S: Final = 5.0
LOG_EVERY_S: Final = 1.0  # at most one logged failure per feed
REPORT_EVERY_S: Final = 1.0  # to the sidecar
REPORTED_KEYS_MAX: Final = 1_024  # failing keys in one report
CANCEL_AGAIN_S: Final = 0.2
CANCELS_MAX: Final = 10

# A stream with more subjects, or a Redis with more keys, is searched only for likely stray records.
STRAY_NAMES_MAX: Final = 100_000
# The limit for a stream whose likely stray records have a pattern, which is cheap to search for.
STRAY_TRANSFORMED_MAX: Final = 10_000
STRAY_TIME_SHARE: Final = 0.01  # the pause after a search is 100 times its duration
STRAY_PAUSE_S_MAX: Final = 300.0

# After an owner has crashed, records run one at a time, at the cost of one commit each.
ISOLATED_AT_FIRST: Final = 16  # records to run one at a time after the first crash
ISOLATED_MAX: Final = 1_024  # records to run one at a time after repeated crashes
# Records run concurrently again after this many polls without an error.
ISOLATED_POLLS_MAX: Final = 2
CRASHES_MAX: Final = 3  # A record that has crashed this many workers becomes a dead letter.
# Delay before rerunning a record that crashed a worker; it quadruples with every crash.
CRASH_BACKOFF: Final = Schedule(1_000, 900_000, growth=4)
# Longest wait for another record suspected of crashing workers to finish on this worker.
SUSPECT_WAIT_S_MAX: Final = 30.0
