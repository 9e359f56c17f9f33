"""Derive the timeouts that depend on the few that users set: lease, handover, patience and drain.

The operator and `parti dev` share these rules, so that long calls need the same settings in both.
No result is below the sidecar's default or above the longest timeout that a sidecar accepts.
"""

from dataclasses import dataclass
from typing import Final

# The defaults of the sidecar's settings.
LEASE_MS: Final = 2_000
HANDOVER_MS: Final = 10_000
PATIENCE_MS: Final = 5_000
DRAIN_MS: Final = 20_000
TIMEOUT_MS_MAX: Final = 3_600_000
_MOVE_DEADLINE_MS: Final = 15_000
_PARKED_AGE_MS: Final = 30_000
_WORKER_TIMEOUT_MS: Final = 30_000

MOVE_MARGIN_MS: Final = 5_000  # time after a handover for the release and the next grant
EXIT_MARGIN_MS: Final = 10_000  # time after a drain for the application and the sidecar to exit
_STALL_MS_MIN: Final = 60_000
_STALL_HANDOVERS: Final = 3


@dataclass(frozen=True, slots=True, kw_only=True)
class DerivedTimeouts:
    """The dependent timeouts. Fields without a comment are sidecar settings of the same name."""

    drain_ms: int
    termination_grace_ms: int
    parked_age_ms_max: int
    worker_timeout_ms: int
    move_deadline_ms: int  # a field of the policy
    pod_grace_s: int  # the pod's termination grace period: the drain and one last handover
    stall_after_ms: int  # a drain is stalled if no partition has moved for this long


def derive_timeouts(
    *,
    lease_ms: int = LEASE_MS,
    handover_ms: int = HANDOVER_MS,
    patience_ms: int = PATIENCE_MS,
    drain_ms: int | None = None,
) -> DerivedTimeouts:
    """Return the dependent timeouts. Without `drain_ms`, the drain fits patience and handover.

    `handover_ms` is taken as the duration of the longest call. A given drain may be too short for
    the patience; a member that shuts down then shortens the patience.
    """
    if drain_ms is None:
        drain_ms = _within_limits(DRAIN_MS, patience_ms + handover_ms + MOVE_MARGIN_MS)
    move_deadline_ms = max(_MOVE_DEADLINE_MS, handover_ms + MOVE_MARGIN_MS)
    # If an owner misses the move deadline, its messages stay parked until its lease has expired.
    longest_pause_ms = move_deadline_ms + lease_ms + MOVE_MARGIN_MS
    return DerivedTimeouts(
        drain_ms=drain_ms,
        termination_grace_ms=_within_limits(DRAIN_MS + EXIT_MARGIN_MS, drain_ms + EXIT_MARGIN_MS),
        parked_age_ms_max=_within_limits(_PARKED_AGE_MS, longest_pause_ms),
        worker_timeout_ms=_within_limits(_WORKER_TIMEOUT_MS, handover_ms),
        move_deadline_ms=move_deadline_ms,
        pod_grace_s=-(-(drain_ms + handover_ms + EXIT_MARGIN_MS) // 1_000),
        stall_after_ms=max(_STALL_MS_MIN, patience_ms + _STALL_HANDOVERS * handover_ms),
    )


def _within_limits(default_ms: int, wanted_ms: int) -> int:
    return min(max(default_ms, wanted_ms), TIMEOUT_MS_MAX)
