"""Workers that die or freeze, are restarted as by a kubelet, and may be killed by one partition.

Suspicions, backoffs and timeouts last a tenth of their real times, so that a run is cheap.
"""

from __future__ import annotations

from collections import Counter
from functools import partial
from random import Random
from typing import TYPE_CHECKING, Final

from parti_proto import app_pb2
from parti_shard.ids import PartitionId
from parti_shard.state_machine.commands import Pin
from tests.sim.applications import Epoch, Worker, WorkerBehaviour
from tests.sim.timeline import MS, S

if TYPE_CHECKING:
    from tests.sim.machine import Machine
    from tests.sim.network import End
    from tests.sim.process import Process
    from tests.sim.simulation import Simulation

RESTARTS_US: Final = (0, 1 * S, 2 * S, 4 * S)  # the backoff after each death of a machine's worker
START_US: Final = (20 * MS, 200 * MS)
PINGED_US: Final = 100 * MS  # from a freeze until the sidecar's ping
ANSWER_MS: Final = 1_200  # for that ping; more than a lease
LOAD_US: Final = (0, 20 * MS)
FAILED_SHARE_MAX: Final = 0.02


class Kubelet:
    """Restarts workers, and knows the fatal partition. `deaths` has the machines that it killed."""

    def __init__(self, sim: Simulation) -> None:
        self._sim = sim
        self._rng = rng = sim.fork_rng("fatal partition")
        self._restarts: Counter[str] = Counter()
        self.partition = PartitionId(rng.randrange(sim.plan.partitions))
        self.delay_us = rng.choice((MS, 10 * MS, 60 * MS))  # of the work that needs no message
        self.is_fatal = False
        self.deaths: list[str] = []
        self.outcomes: Counter[bool] = Counter()  # of the other partitions' calls
        if sim.plan.fatal_step:
            sim.timeline.after(rng.choice((0, 0, rng.randint(0, 1_500 * MS))), self._grow)

    def _grow(self) -> None:
        """Make the partition fatal. Its owner's worker dies, unless only a move can show that.

        This waits for the first placement. Work without a message leaves no evidence, so a
        partition that kills by it after a planned move costs one more member.
        """
        sim, leader, table = self._sim, self._sim.leader(), self._sim.raft_checks.canon.table
        if sim.healthy:
            return
        owner = table.owner[self.partition]
        serving = [each for each in sim.workers if each.serves(self.partition)]
        is_placed = not table.announced and set(table.owner) >= set(table.members)
        if leader is None or not serving or not is_placed:
            sim.timeline.after(50 * MS, self._grow)
            return
        self.is_fatal = True
        if sim.plan.fatal_step == "prepare":
            target = self._rng.choice([each for each in sim.member_ids() if each != owner])
            leader.propose(Pin(self.partition, target), lambda _outcome: None)
        elif sim.plan.fatal_step != "message":
            self.kill(serving[0])

    def kills(self, step: str, partition: int) -> bool:
        """Return whether this step of a partition ends its worker. What is prepared is loaded."""
        fatal_step = self._sim.plan.fatal_step
        is_step = step == fatal_step or (step, fatal_step) == ("load", "prepare")
        return is_step and partition == self.partition and self.is_fatal and not self._sim.healthy

    def kill(self, worker: Worker) -> None:
        self._sim.note(f"partition {self.partition} kills {worker.name}")
        self._sim.counts["fault: fatal partition"] += 1
        self.deaths.append(worker.machine.name)
        if len(self.deaths) == 2:
            self._call_others()
        worker.die()

    def restart(self, machine: Machine) -> None:
        backoff_us = RESTARTS_US[min(self._restarts[machine.name], len(RESTARTS_US) - 1)]
        self._restarts[machine.name] += 1
        delay_us = backoff_us + self._rng.randint(*START_US)
        self._sim.timeline.after(delay_us, partial(self._sim.bring_up, machine))

    def _call_others(self) -> None:
        sim = self._sim
        if sim.healthy:
            return
        others = [each for each in range(sim.plan.partitions) if each != self.partition]
        done = [lambda ok: self.outcomes.update([ok])] * len(others)
        timeout_ms = sim.plan.router.suspect_wait_ms  # as long as a call's default timeout
        self._rng.choice(sim.machines).client.send(
            others, timeout_ms, idempotent_share=1, done=done
        )
        sim.timeline.after(self._rng.randint(300 * MS, 700 * MS), self._call_others)

    def check(self) -> None:
        """Assert that the partition has spared the others, if nothing else has gone wrong."""
        self._sim.counts["other calls after a second death"] += self.outcomes.total()
        self._sim.counts["other calls after a second death: failed"] += self.outcomes[False]
        assert len(set(self.deaths)) <= 2, f"one partition has killed workers of {self.deaths}"
        # A run has few calls, and one may be running beside the fatal work at two deaths.
        assert self.outcomes[False] <= max(1, FAILED_SHARE_MAX * self.outcomes.total()), (
            f"{self.outcomes[False]} of {self.outcomes.total()} other calls have failed"
        )


class MortalWorker(Worker):
    """A worker that the fatal partition kills, and whose silence its sidecar notices."""

    def __init__(
        self, machine: Machine, rng: Random, name: str, behaviour: WorkerBehaviour
    ) -> None:
        super().__init__(machine, rng, name, behaviour)
        self._kubelet = self.sim.kubelet
        self.has_background_work = self.sim.plan.fatal_step == "background"
        behaviour.start_us = LOAD_US

    def serves(self, partition: int) -> bool:
        """Return whether this worker has started the partition, and still holds it."""
        epochs = (each for row, each in self._epochs.items() if row[0] == partition)
        return self.alive and any(each.started and not each.revoked for each in epochs)

    def fail(self) -> None:
        """Die, or freeze for a time that the sidecar may or may not tolerate."""
        if self.rng.random() < 0.5:
            self.sim.counts["fault: worker dies at a step"] += 1
            self.die()
        else:
            self.sim.counts["fault: worker freezes at a step"] += 1
            self.freeze(self.rng.randint(ANSWER_MS * MS // 2, ANSWER_MS * MS * 3 // 2))

    def freeze(self, for_us: int) -> None:
        self.sim.note(f"{self.name} frozen")
        self.pause()
        self.sim.timeline.after(for_us, self.resume)
        if self.end is not None:
            process = self.end.peer.process
            ping = partial(process.ping_worker, self, self.end.peer, ANSWER_MS)
            process.after(PINGED_US, ping)

    def die(self, *, quietly: bool = False) -> None:
        if self.alive and self.machine.worker is self and not self.sim.healthy:
            self._kubelet.restart(self.machine)
        super().die(quietly=quietly)

    def _accept(self, server: Process, end: End) -> bool:
        accepted = super()._accept(server, end)
        if accepted:
            server.router.warm.describe_worker("", prepares=self.sim.plan.prepares)
        return accepted

    def _read(self, data: bytes) -> None:
        for order in app_pb2.SidecarFrame.FromString(data).prepare:
            if not order.abandoned:
                self.after(self.rng.randint(*LOAD_US), partial(self._prepared, order.partition))
        super()._read(data)

    def _prepared(self, partition: int) -> None:
        if not self._dies_in("prepare", partition):
            self._send_frame(app_pb2.WorkerFrame(prepared=[partition]))

    def _started(self, epoch: Epoch) -> None:
        if epoch.cut or not self._dies_in("load", epoch.row[0]):
            super()._started(epoch)
            self.after(self._kubelet.delay_us, partial(self._work_unasked, epoch))

    def _work_unasked(self, epoch: Epoch) -> None:
        if not epoch.revoked and not epoch.cut:
            self._dies_in("background", epoch.row[0])

    def _handled(self, epoch: Epoch, item_id: int) -> None:
        if not self._dies_in("message", epoch.row[0]):
            super()._handled(epoch, item_id)

    def _dies_in(self, step: str, partition: int) -> bool:
        if self._kubelet.kills(step, partition):
            self._kubelet.kill(self)
        return not self.alive
