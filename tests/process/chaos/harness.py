"""A cluster of real processes with injectable network and disk faults."""

import asyncio
import os
import sys
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Final

from parti_cli.dev.cluster import DevCluster, Part
from parti_cli.dev.launching import planned_addresses
from parti_cli.dev.processes import is_running
from parti_proto import admin_pb2
from tests.process.chaos.network import Network
from tests.process.chaos.notes import NoteReader
from tests.process.chaos.slow_disk import set_slow
from tests.process.harness import Harness
from tests.process.history import Freeze
from tests.process.ports import claimed_base_port
from tests.released.programs import ROOT

MEMBERS_EVER_MAX: Final = 40  # ten ports each


class ChaosHarness(Harness):
    """A `Harness` whose members talk through a relay network and whose disks can be slowed."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        environment = ["/usr/bin/env", _import_path(), sys.executable, "-m"]
        self.cluster = DevCluster(
            folder / "cluster", sidecar_command=[*environment, "tests.process.chaos.sidecar"]
        )
        self.network = Network(self._processes)
        self.reader = NoteReader(self.notes)
        self._worker_command = [*environment, "tests.process.chaos.worker", str(self.notes)]

    @property
    def worker_command(self) -> list[str]:
        return self._worker_command

    async def open(self, members: int, arguments: Sequence[str], partitions: int) -> None:
        base_port = self._stack.enter_context(claimed_base_port())
        await asyncio.to_thread(self.cluster.__enter__)
        self._stack.push_async_callback(self.network.close)
        self._stack.push_async_callback(asyncio.to_thread, self.cluster.close)
        self._stack.callback(self.network.refuse)  # first, because the network queries the cluster
        for number in range(1, MEMBERS_EVER_MAX + 1):
            peer = planned_addresses(base_port, number).peer
            port = int(peer.rpartition(":")[2])
            await self.network.add(f"m{number}", [port])  # frame streams cannot pass
        await asyncio.to_thread(
            self.cluster.up,
            members,
            partitions=partitions,
            worker=self.worker_command,
            base_port=base_port,
            sidecar_arguments=arguments,
        )
        await self.wait_spread(members, partitions)

    # --- faults ---

    def set_disk(self, member: str, delay_ms: int) -> None:
        """Delay each durable write of the member by `delay_ms`."""
        set_slow(self.cluster.files.data_directory(member), delay_ms)

    async def set_intent(self, member: str, intent: admin_pb2.Intent, asked: str) -> None:
        """Cordon, drain or uncordon `member` through the admin API of `asked`."""
        member_id = (await self.members(asked))[member].member_id

        def ask() -> None:
            request = admin_pb2.SetIntentRequest(member_id=member_id, intent=intent)
            with self.cluster.admin(asked) as admin:
                admin.call(admin.stub.SetIntent, request)

        await asyncio.to_thread(ask)

    # --- queries ---

    @property
    def freezes(self) -> list[Freeze]:
        return self._freezes

    @property
    def ended_ns(self) -> Mapping[str, int]:
        return self._ended_ns

    def ended_by_themselves(self) -> list[str]:
        """Return the names of the processes that should be running but are not."""
        ended = []
        for member in self.cluster.members():
            for part, process in ((Part.SIDECAR, member.sidecar), (Part.WORKER, member.worker)):
                if process is None or not is_running(process):
                    ended.append(f"{part} of {member.name}")
        return ended

    def _processes(self) -> dict[int, str]:
        members = self.cluster.members()
        return {each.sidecar.pid: each.name for each in members if each.sidecar is not None}


@asynccontextmanager
async def chaos_cluster(
    folder: Path, members: int, partitions: int, arguments: Sequence[str] = ()
) -> AsyncIterator[ChaosHarness]:
    """Start a cluster and yield its harness; on failure, attach the logs to the error."""
    harness = ChaosHarness(folder)
    try:
        await harness.open(members, arguments, partitions)
        yield harness
    except BaseException as error:
        error.add_note(harness.logs())
        raise
    finally:
        await harness.close()


def _import_path() -> str:
    return f"PYTHONPATH={os.pathsep.join([str(ROOT), *filter(None, sys.path)])}"
