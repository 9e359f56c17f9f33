"""Counters of the coordinator's decisions, for metrics and the simulator."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(slots=True)
class CoordinatorStats:
    """Counters of the leader's ownership decisions since the process started."""

    expired: int = 0
    orphans_placed: int = 0
    releases_answered: int = 0
    revokes: int = 0  # moves begun, by a revoke or an announcement
    moves_overdue: int = 0
    rejected: int = 0
    plans: int = 0
