"""Check that a cluster serves while its faults last.

While a majority of the voters can talk and sync, each partition must answer a message within
SERVED_WITHIN_US plus SYNCS_ALLOWED times the slowest sync. The time does not run while the
partition's owner is unhealthy, and starts again when a fault hits a leader or a candidate.
"""

from __future__ import annotations

from functools import partial
from typing import Final

from parti_raft.types import Role
from tests.sim.process import Process
from tests.sim.simulation import Simulation
from tests.sim.timeline import MS, S

SERVED_WITHIN_US: Final = 5 * S
SYNCS_ALLOWED: Final = 10
CHECK_EVERY_US: Final = 50 * MS
PROBE_EVERY_US: Final = 1 * S


class AvailabilityChecks:
    """Sends messages to every partition through healthy members, until the cluster is healed."""

    def __init__(self, sim: Simulation) -> None:
        self._sim = sim
        self._rng = sim.fork_rng("availability")
        self._since_us = [sim.timeline.now_us] * sim.plan.partitions
        self._leading: set[Process] = set()  # leaders and candidates at the previous check
        self._check()
        self._probe()

    def _healthy(self) -> list[Process]:
        """Return the members that run, can follow the cluster's level and are not isolated."""
        sim = self._sim
        level = sim.raft_checks.canon.table.level

        def is_connected(process: Process) -> bool:
            others = (each.name for each in sim.machines if each is not process.machine)
            return not all(sim.network.blocked((process.machine.name, name)) for name in others)

        running = (p for p, _ in sim.members() if not p.paused and p.machine.newest_level >= level)
        return list(filter(is_connected, running))

    def _check(self) -> None:
        sim, healthy = self._sim, self._healthy()
        if sim.healthy:
            return
        is_due = _has_majority(healthy) and self._leading <= set(healthy)
        self._leading = {
            p for p in healthy if p.member.replica.raw.role in (Role.LEADER, Role.CANDIDATE)
        }
        serving = {process.me for process in healthy if not process.stopping_soon}
        limit_us = SERVED_WITHIN_US + SYNCS_ALLOWED * max(m.slow_sync_us for m in sim.machines)
        for partition, owner in enumerate(sim.raft_checks.canon.table.owner):
            if not is_due or not serving or (owner and owner not in serving):
                self._since_us[partition] = sim.timeline.now_us
            assert sim.timeline.now_us - self._since_us[partition] <= limit_us, (
                f"partition {partition} was not served for {limit_us / S} s,"
                f" although {[process.name for process in healthy]} are healthy"
            )
        sim.timeline.after(CHECK_EVERY_US, self._check)

    def _probe(self) -> None:
        if self._sim.healthy:
            return
        clients = [p.machine.client for p in self._healthy() if not p.stopping_soon]
        if clients:
            partitions = list(range(len(self._since_us)))
            done = [partial(self._answered, partition) for partition in partitions]
            timeout_ms = SERVED_WITHIN_US // MS
            self._rng.choice(clients).send(partitions, timeout_ms, idempotent_share=0, done=done)
        self._sim.timeline.after(PROBE_EVERY_US, self._probe)

    def _answered(self, partition: int, ok: bool) -> None:  # noqa: FBT001 - a callback
        if ok:
            self._since_us[partition] = self._sim.timeline.now_us
            self._sim.counts["availability: probe served"] += 1


def _has_majority(healthy: list[Process]) -> bool:
    """Return whether these are a majority of the newest configuration that any of them knows."""
    if not healthy:
        return False
    conf = max((p.member.replica for p in healthy), key=lambda r: r.applied_index).conf_state
    ids = {process.me for process in healthy}
    halves = filter(None, (conf.voters, conf.voters_outgoing))
    return all(len(ids.intersection(half)) * 2 > len(half) for half in halves)
