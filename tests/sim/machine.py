"""A machine: its disk, clock and address outlive the programs that run on it."""

from __future__ import annotations

from typing import TYPE_CHECKING

from parti_raft.types import LogIndex, Term
from parti_shard.ids import MemberId
from parti_shard.levels import FIRST_LEVEL, NEWEST_LEVEL
from parti_sidecar.storage.base import CorruptState, StorageError
from tests.sim.clocks import Clock
from tests.sim.process import Process
from tests.sim.timeline import MS, S
from tests.support.memory_storage import MemoryDisk

if TYPE_CHECKING:
    from tests.sim.actors import Actor
    from tests.sim.applications import Client, Worker
    from tests.sim.simulation import Simulation
    from tests.sim.store_user import StoreUser

BOOT_LOCAL_US = 600 * S  # upper bound of a clock's starting value


class Machine:
    """Runs one sidecar and at most one application of each kind."""

    def __init__(self, sim: Simulation, name: str, zone: str) -> None:
        self.sim = sim
        self.name = name
        self.zone = zone
        self.rng = sim.fork_rng(f"machine {name}")
        self.disk = MemoryDisk()
        self.clock = Clock(
            sim.timeline.now_us,
            self.rng.randrange(BOOT_LOCAL_US),
            sim.draw_rate_ppm(self.rng),
            1_700_000_000_000 + self.rng.randint(-60_000, 60_000),
        )
        self.process: Process | None = None
        self.worker: Worker | None = None
        self.client: Client | None = None
        self.second_client: Client | None = None
        self.store_user: StoreUser | None = None
        self.slow_disk = False
        self.slow_sync_us = 0  # if set, every sync takes about this long
        self.stalled_until_us = 0  # no sync ends before this time
        self.gone = False  # permanently removed
        self.newest_level = NEWEST_LEVEL  # the newest that its current version supports
        self._programs = sim.fork_rng(f"programs of {name}")
        self._runs = 0
        self._moves = 0
        self.address = f"{name}:0"

    def new_member_id(self) -> MemberId:
        return MemberId(self.rng.getrandbits(63) + 1)

    def durable_end(self) -> tuple[Term, LogIndex]:
        """Return the term and last log index that would survive a power cut."""
        writer = self.process.writer if self.process is not None else None
        return writer.durable_end if writer is not None else (Term(0), LogIndex(0))

    def sync_us(self) -> int:
        if self.stalled_until_us > self.sim.timeline.now_us:
            return self.stalled_until_us - self.sim.timeline.now_us
        if self.slow_sync_us:
            return self.rng.randint(self.slow_sync_us * 9 // 10, self.slow_sync_us * 11 // 10)
        if self.slow_disk:
            return self.rng.randint(5 * MS, 300 * MS)
        return self.rng.randint(200, 3 * MS)

    def start(self) -> None:
        """Start a sidecar unless one is running. A damaged disk is replaced by an empty one."""
        if self.gone or self.is_up:
            return
        self._runs += 1
        self.newest_level = self._draw_program()
        try:
            self.process = Process(self, self._runs)
        except CorruptState as error:
            self._give_up_disk(error.damage)
            self.process = Process(self, self._runs)
        except StorageError as error:
            self.sim.note(f"{self.name} does not start: {error}")
            self.disk.release()
            self.sim.revive(self)
            return
        self.sim.note_for(self.process, "process starts")

    def _draw_program(self) -> int:
        if self.sim.plan.level_after_ms is None or self.sim.healthy:
            return NEWEST_LEVEL
        return self._programs.choice((FIRST_LEVEL, NEWEST_LEVEL))

    @property
    def is_up(self) -> bool:
        return self.process is not None and self.process.alive

    def crash(self, *, power: bool) -> None:
        """Kill the process or, with `power`, cut the power, which may lose unsynced writes."""
        process, disk = self.process, self.disk
        if process is None or not process.alive:
            return
        self.sim.note_for(process, "power fails" if power else "killed")
        process.die(quietly=power)
        if power:
            disk.crash(self.rng.randint(0, disk.unsynced))
            self.clock.reboot(self.sim.timeline.now_us, self.rng.randrange(BOOT_LOCAL_US))
            for application in self.applications():
                application.die(quietly=True)
        else:
            disk.release()

    def applications(self) -> list[Actor]:
        """Return the applications that run beside the sidecar."""
        found = (self.worker, self.client, self.second_client, self.store_user)
        return [application for application in found if application is not None]

    def _give_up_disk(self, damage: str) -> None:
        assert self.disk.decayed, f"nothing harmed the disk of {self.name}, yet: {damage}"
        self.sim.counts["damage noticed"] += 1
        self.sim.note(f"{self.name}: {damage}")
        self.replace_disk()

    def replace_disk(self) -> None:
        """Replace the disk with an empty one; the next sidecar is then a new member."""
        self.disk = MemoryDisk()

    def change_address(self) -> None:
        self._moves += 1
        self.address = f"{self.name}:{self._moves}"
