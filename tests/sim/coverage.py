"""Count what a run has exercised: faults, causes, phases, refusals and rejections."""

from __future__ import annotations

from collections import Counter
from dataclasses import fields
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from parti_shard.member.member import Member
    from tests.sim.simulation import Simulation


def gather(sim: Simulation) -> Counter[str]:
    """All counters of a run under one name each."""
    counts = Counter(sim.counts)
    for member in sim.ownership_checks.live.values():
        counts.update(of_member(member))
    table = sim.raft_checks.canon.table
    for rejection, count in table.rejections.items():
        counts[f"table refuses: {rejection.name}"] += count
    for text, count in sim.message_checks.outcomes.items():
        counts[f"outcome: {text}"] += count
    counts["entries"] += sim.raft_checks.canon.last
    counts["leaders"] += len(sim.raft_checks.leaders)
    counts["messages"] += len(sim.message_checks.sent)
    return counts


def of_member(member: Member) -> Counter[str]:
    """Counters of one process, taken when it ends."""
    counts: Counter[str] = Counter()
    stats = member.router.stats
    for name in ("failed", "refused"):
        for reason, count in getattr(stats, name).items():
            counts[f"router {name}: {reason.name}"] += count
    counts.update({f"cold start: {why}": count for why, count in stats.cold_starts.items()})
    counts.update({f"memory dropped: {why}": count for why, count in stats.memory_dropped.items()})
    for limit, count in stats.limits_hit.items():
        counts[f"limit hit: {limit}"] += count
    for name in (
        "parked",
        "put_back",
        "sent_again",
        "results_late",
        "answers_dropped",
        "frames_superseded",
        "worker_results_late",
        "worker_frames_stale",
        "handovers_cut_off",
        "moves_quiet",
        "moves_impatient",
        "pauses_abandoned",
        "given_back",
        "abandoned",
        "admitted_overtime",
    ):
        counts[f"router {name}"] += getattr(stats, name)
    for label, values in (
        ("keeper", member.leadership.keeper.stats),
        ("leader", member.coordinator.stats),
    ):
        for each in fields(values):
            counts[f"{label} {each.name}"] += getattr(values, each.name)
    return counts
