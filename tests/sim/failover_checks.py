"""Checks for plans with short failover times, whose only faults are of workers and of the leader.

A worker begins no handler under an epoch that has a successor, and a frozen one would not if it
resumed at the moment of the grant. And only a member that was paused or stopped may lose its
session, because the network and the disks are healthy.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from parti_shard.ids import MemberId, SessionId
from parti_shard.state_machine.table import Table

if TYPE_CHECKING:
    from tests.sim.simulation import Simulation


class FailoverChecks:
    """Follows the table of one run until it heals."""

    def __init__(self, sim: Simulation) -> None:
        self._sim = sim
        self._sessions: dict[SessionId, MemberId] = {}
        self.interrupted: set[MemberId] = set()  # members that were ever paused or stopped

    def first_applied(self, table: Table) -> None:
        """Check the workers' epochs, and the sessions that have ended."""
        for worker in self._sim.workers:
            for partition, epoch in worker.leased_epochs():
                assert epoch == table.epoch[partition], (
                    f"partition {partition}: {worker.name} can begin a handler under epoch {epoch},"
                    f" beside {table.epoch[partition]}"
                )
        for session in self._sessions.keys() - table.sessions.keys():
            member = self._sessions[session]
            may_expire = self._sim.healthy or member in self.interrupted
            assert may_expire, f"healthy {member:x} has expired"
        self._sessions = dict(table.sessions)

    def handler_begins(self, worker: str, partition: int, epoch: int) -> None:
        """Check that the partition has no next owner yet."""
        newest = self._sim.raft_checks.canon.table.epoch[partition]
        assert epoch == newest, (
            f"partition {partition}: {worker} begins a handler under epoch {epoch}, beside {newest}"
        )
