"""An application that follows splits: `python -m tests.process.split_worker NOTES_FOLDER`.

It notes each message under the partition that its key has in the end, so that the usual judge
checks owners, epochs and order across splits. While the folder has a file `revoked` or `assigned`,
that callback waits, and says so with a file such as `revoked.MEMBER`.
"""

from __future__ import annotations

import asyncio
import os
import sys
from pathlib import Path

import parti
from tests.process.recorder import Recorder, boottime_ns

COUNTS = (16, 64, 256)


class Application:
    def __init__(self, folder: Path, member: str) -> None:
        self._folder = folder
        self._member = member
        self._recorder = Recorder(folder, member)
        self._times = os.open(folder / "times", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
        self._lineages: dict[int, parti.Lineage] = {}

    async def handle(self, message: parti.Message) -> None:
        slot = message.partition
        if message.key:
            assert self._lineages[message.partition].owns(message.key), message
            slot = parti.partition_of(message.key, COUNTS[-1])
        with self._recorder.inside(slot, message.epoch, message.payload.split()[0].decode()):
            await asyncio.sleep(0.001)

    async def on_assigned(self, partition: int, epoch: int, lineage: parti.Lineage) -> None:
        self._lineages[partition] = lineage
        before = next((one.partition for one in lineage.ancestors if one.epoch == epoch), partition)
        await self._step("assigned", before, epoch - 1, lineage.partitions)

    async def on_revoked(self, partition: int, epoch: int) -> None:
        await self._step("revoked", partition, epoch, self._lineages[partition].partitions)

    async def _step(self, step: str, partition: int, epoch: int, count: int) -> None:
        """Both ends of a pause are noted under the partition and epoch that ended."""
        os.write(self._times, f"{step} {partition} {epoch} {count} {boottime_ns()}\n".encode())
        while (self._folder / step).exists():
            (self._folder / f"{step}.{self._member}").touch()
            await asyncio.sleep(0.02)


if __name__ == "__main__":
    app = Application(Path(sys.argv[1]), os.environ["PARTI_MEMBER"])
    parti.Worker(app.handle, on_assigned=app.on_assigned, on_revoked=app.on_revoked).run_forever()
