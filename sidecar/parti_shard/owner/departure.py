"""Describes how a worker went away, for the owner and for the sidecar's history of workers."""

from enum import Enum, auto

import msgspec

from parti_shard.owner.loading import Loading


class Liveness(Enum):
    """What the sidecar knows about the process of a worker that it detaches.

    Unless the worker is STOPPED, it may resume and act on its copy of the lease. Its partitions
    therefore stay until that lease has ended (G1).
    """

    STOPPED = auto()  # it has exited, or has ended its work on all partitions
    SILENT = auto()  # it answered no ping, so it is frozen or its event loop is blocked
    UNKNOWN = auto()  # the transport cannot tell whether it has stopped


class Departure(msgspec.Struct, frozen=True, kw_only=True):
    """The end of one worker's attachment. Ownership does not depend on its last three fields."""

    liveness: Liveness = Liveness.STOPPED
    declined: bool = False  # it is alive and has declared itself unhealthy, so nothing is suspect
    unread: frozenset[int] = frozenset()  # deliveries that it never got, and so are not suspect
    reason: str = ""  # for the log and the status
    is_lost: bool = False  # it went away unexpectedly, which is reported as a problem
    loading: Loading = Loading()  # the loads that may have caused a loss
