"""An application that follows splits: `python -m tests.process.split_worker NOTES_FOLDER PORT`.

It records each message under the final partition of its key, so that the usual checker covers
owners, epochs and order across splits. Numbered messages go to the fenced database at PORT. While
the folder has a file such as `revoked-MEMBER`, that step blocks and creates a file such as
`revoked-MEMBER.reached`.
"""

import asyncio
import os
import sys
from pathlib import Path

import parti
from tests.process.line import Line
from tests.process.recorder import Recorder, boottime_ns

COUNTS = (16, 64, 256)


class Application:
    def __init__(self, folder: Path, member: str) -> None:
        self._folder = folder
        self._member = member
        self._recorder = Recorder(folder, member)
        self._times = os.open(folder / "times", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
        self._lineages: dict[int, parti.Lineage] = {}
        self._database = Line()
        self._numbers: dict[int, dict[str, int]] = {}  # last number of each key, by partition

    async def run(self, port: int) -> None:
        await self._database.open(port)
        worker = parti.Worker(self.handle, on_assigned=self.on_assigned, on_revoked=self.on_revoked)
        await worker._run_until_signal()

    async def handle(self, message: parti.Message) -> None:
        if "number" in message.headers:
            await self._count(message, int(message.headers["number"]))
            return
        slot = message.partition
        if message.key:
            assert self._lineages[message.partition].owns(message.key), message
            slot = parti.partition_of(message.key, COUNTS[-1])
        with self._recorder.inside(slot, message.epoch, message.payload.split()[0].decode()):
            await asyncio.sleep(0.001)

    async def on_assigned(self, partition: int, epoch: int, lineage: parti.Lineage) -> None:
        self._lineages[partition] = lineage
        fences = [(partition, epoch), *((one.partition, one.epoch) for one in lineage.ancestors)]
        self._numbers[partition] = await self._database.call(
            "take_over", partition, lineage.partitions, fences
        )
        before = next((one.partition for one in lineage.ancestors if one.epoch == epoch), partition)
        await self._step("assigned", before, epoch - 1, lineage.partitions)

    async def on_revoked(self, partition: int, epoch: int) -> None:
        await self._step("revoked", partition, epoch, self._lineages[partition].partitions)

    async def _count(self, message: parti.Message, number: int) -> None:
        numbers, key = self._numbers[message.partition], message.key.decode()
        if number <= numbers[key]:
            return
        if number > numbers[key] + 1:
            raise LookupError("an earlier message is missing")
        # Like a statement already in transit, the write arrives even if the handler is cancelled.
        if not await asyncio.shield(self._write(key, number, message.partition, message.epoch)):
            raise PermissionError("fenced")
        numbers[key] = number

    async def _write(self, *values: object) -> object:
        await self._pass("writing")
        return await self._database.call("write", *values)

    async def _step(self, step: str, partition: int, epoch: int, count: int) -> None:
        """Log a step's time, keyed by the partition and epoch that ended, then wait at its gate."""
        os.write(self._times, f"{step} {partition} {epoch} {count} {boottime_ns()}\n".encode())
        await self._pass(step)

    async def _pass(self, step: str) -> None:
        gate = self._folder / f"{step}-{self._member}"
        while gate.exists():
            gate.with_suffix(".reached").touch()
            await asyncio.sleep(0.02)


if __name__ == "__main__":
    asyncio.run(Application(Path(sys.argv[1]), os.environ["PARTI_MEMBER"]).run(int(sys.argv[2])))
