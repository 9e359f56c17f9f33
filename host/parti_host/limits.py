"""All limits and intervals of the entity host.

The number of waiting jobs and of connections needs no limit here: each belongs to a message, and
the worker's credits limit those.
"""

from typing import Final

PROTOCOLS: Final = (1, 2, 3)  # 2 adds logs and resumable methods
MAPS_PROTOCOL: Final = 3
BATCH_MAX: Final = 1_024
MANIFEST_BYTES_MAX: Final = 1 << 20
REQUEST_BYTES_TARGET: Final = 4 << 20  # a request accepts no further line once it has this size
# An answer holds a state and a result of 1 MiB each, and 16 MiB of reminders, tells and entries.
LINE_BYTES_MAX: Final = 20 << 20
READ_S_MAX: Final = 20.0  # a read of a log waits this long for the commits of earlier turns
DIGEST_BYTES_MAX: Final = 32  # of the hash that a Python caller sends with arguments that have sets
EXCERPT_BYTES: Final = 200  # how much of a wrong answer an error quotes

# For remembered calls and the states of idle entities together. Of the default container's 512 MiB,
# the rest is for the process, the entities' records, due reminders and tells, and running calls.
SHARED_BYTES_MAX: Final = 256 << 20

LOSSES_MAX: Final = 2  # a job fails when the application has died this often with it
# Lost jobs start one at a time, so that a job that kills the application fails alone. The next one
# waits at most this long, less a quarter of the earlier waits. So all start within 2 s.
ALONE_S: Final = 0.5
LOSS_SAVE_S_MAX: Final = 5.0

EXPIRY_PAUSE_S: Final = 0.02  # at least, between two searches for jobs that have timed out
LEASE_POLL_S: Final = 0.02  # while jobs wait for a lease
PROBE_EVERY_S: Final = 2.0
PROBE_TIMEOUT_S: Final = 3.0
PROBE_FAILURES_MAX: Final = 3
RETRY_S: Final = 0.05  # between probes while the application is in doubt
END_POLL_S: Final = 0.01  # meanwhile, between connections that only test whether it listens
# Without a grace period, calls wait this long for an application that resets connections. So they
# do for one that refuses them while it still runs jobs, or if the cluster cannot confine a
# partition that kills it.
RESTART_S: Final = 5.0
ATTACH_PAUSE_S: Final = 0.25  # between attempts to read the first manifest
