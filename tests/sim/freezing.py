"""Freezes a worker at a random step of a move, a cut-off, a replacement or a sidecar's restart.

A step is one event of the worker: a frame, a timer, or the end of its stream. Each operation
begins when the countdown does, so a countdown of 0 freezes the worker just before it. A
`MortalWorker` may die at that step instead.
"""

from collections.abc import Callable
from functools import partial
from random import Random
from typing import Final

from parti_shard.ids import PartitionId
from parti_shard.state_machine.commands import Intent, Pin, SetIntent
from tests.sim.applications import Worker
from tests.sim.fatal import MortalWorker
from tests.sim.process import Process
from tests.sim.simulation import Simulation
from tests.sim.timeline import MS

STEPS: Final = (0, 0, 0, 1, 1, 2, 3, 4, 6, 9)
QUICK_RESTART_US: Final = (5 * MS, 400 * MS)


class Freezing:
    """The operations that race with a frozen worker. Each returns whether it has begun."""

    def __init__(self, sim: Simulation, rng: Random) -> None:
        self._sim = sim
        self._rng = rng

    def during(self, operation: Callable[[Freezing, Process, Worker], bool]) -> bool:
        """Begin the operation at an owner, and freeze its worker after a few steps."""
        owners = self._sim.raft_checks.canon.table.owner
        fit = [
            (process, worker)
            for process, _ in self._sim.members()
            if process.me in owners and (worker := process.machine.worker) is not None
            if worker.alive and worker.end is not None and not worker.paused and not worker.on_step
        ]
        if not fit:
            return False
        process, worker = self._rng.choice(fit)
        steps = self._rng.choice(STEPS)
        worker.on_step = partial(self._count_down, worker, steps)
        return operation(self, process, worker)

    def _count_down(self, worker: Worker, steps: int) -> None:
        sim = self._sim
        worker.on_step = partial(self._count_down, worker, steps - 1) if steps else None
        if steps or sim.healthy:
            return
        if isinstance(worker, MortalWorker):
            worker.fail()
        else:
            sim.note(f"{worker.name} frozen")
            worker.pause()
            sim.timeline.after(self._share_of_lease_us(0.1, 1.5), worker.resume)

    def _share_of_lease_us(self, least: float, most: float) -> int:
        return int(self._rng.uniform(least, most) * self._sim.plan.lease_ttl_ms * MS)

    def move(self, process: Process, _worker: Worker) -> bool:
        """Move a partition away. The handover is so short that a frozen worker is cut off."""
        table = self._sim.raft_checks.canon.table
        if self._sim.leader() is None:
            return False
        owned = [each for each in range(table.partitions) if table.owner[each] == process.me]
        target = self._rng.choice([each for each in table.members if each != process.me])
        return self._propose(Pin(PartitionId(self._rng.choice(owned)), target))

    def arrival(self, process: Process, _worker: Worker) -> bool:
        """Move a partition to the worker, which prepares and loads it."""
        partition = PartitionId(self._rng.randrange(self._sim.plan.partitions))
        return self._propose(Pin(partition, process.me))

    def drain(self, process: Process, _worker: Worker) -> bool:
        """Drain the worker's member for up to a lease."""
        undo = partial(self._propose, SetIntent(process.me, Intent.NONE))
        self._sim.timeline.after(self._share_of_lease_us(0.2, 1), undo)
        return self._propose(SetIntent(process.me, Intent.DRAIN))

    def _propose(self, command: Pin | SetIntent) -> bool:
        if (leader := self._sim.leader()) is not None:
            leader.propose(command, lambda _outcome: None)
        return leader is not None

    def move_and_drop(self, process: Process, worker: Worker) -> bool:
        """Move a partition away, and drop the worker if it is frozen soon afterwards."""
        drop = partial(process.drop_silent_worker, worker, worker.end.peer)
        process.after(self._rng.randint(MS, self._sim.plan.router.handover_ms * MS), drop)
        return self.move(process, worker)

    def replacement(self, process: Process, worker: Worker) -> bool:
        """Attach a second worker. The first exits when it learns of that, or is killed earlier."""
        worker.exits_with_stream = True
        self._sim.new_worker(process.machine)
        self._sim.timeline.after(self._share_of_lease_us(0.3, 3), worker.die)
        return True

    def restart(self, process: Process, _worker: Worker) -> bool:
        """Kill the sidecar and start it again within a lease, unless another one is down."""
        sim, machine = self._sim, process.machine
        if len(sim.processes()) < len(sim.machines):
            return False
        sim.failover_checks.interrupted.add(process.me)
        machine.crash(power=False)
        sim.timeline.after(self._rng.randint(*QUICK_RESTART_US), machine.start)
        return True


# The operations, by their names in a plan's disruptions.
FREEZES: Final = {
    "freeze in move": Freezing.move_and_drop,
    "freeze in handover": Freezing.move,
    "freeze in replacement": Freezing.replacement,
    "freeze in restart": Freezing.restart,
    "freeze in arrival": Freezing.arrival,
    "freeze in drain": Freezing.drain,
}
