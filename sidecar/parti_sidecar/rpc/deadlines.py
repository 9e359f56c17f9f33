"""Derives a request's timeout from its gRPC deadline, leaving time for the reply."""

# Reply a little before the call's deadline, so that the caller learns whether the request ran. The
# margin is at most 1/DEADLINE_MARGIN_SHARE of the remaining time.
DEADLINE_MARGIN_MS = 60
DEADLINE_MARGIN_SHARE = 8
# gRPC's C library rounds a timeout up to three digits on the wire: 10 s arrive as 10.1 s.
ROUNDING_SHARE = 100


def timeout_ms_of(remaining_s: float | None) -> int:
    """Return the caller's remaining time minus the margin, or 0 if it has no deadline."""
    if remaining_s is None:
        return 0
    remaining_ms = int(remaining_s * 1000)
    wanted_ms = DEADLINE_MARGIN_MS + remaining_ms // ROUNDING_SHARE
    margin_ms = min(wanted_ms, remaining_ms // DEADLINE_MARGIN_SHARE)
    return max(remaining_ms - margin_ms, 1)
