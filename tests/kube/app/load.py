"""The load container: it sends steadily through its pod's sidecar and records every outcome.

Run `python -m tests.kube.app.load FOLDER PER_S PARTITIONS`. The folder outlives the pod. When the
pod terminates, messages in flight are settled or given up, and the file NAME.done is created.
"""

import asyncio
import os
import signal
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import BinaryIO

import msgspec

from tests.process.history import Sent
from tests.process.load import Load, Sender
from tests.process.recorder import boottime_ns

SENT_SUFFIX = ".sent"
DONE_SUFFIX = ".done"
WRITE_EVERY_S = 0.05
# Longer than a handover. When the whole cluster is deleted there are no more replies, and the pod
# would otherwise wait out the 30 s message timeout.
GIVE_UP_S = 8.0
_ENCODE = msgspec.json.Encoder().encode
_DECODE = msgspec.json.Decoder(Sent).decode


def read_sent(path: Path) -> Iterator[Sent]:
    """Yield the outcomes in a load container's file, skipping a truncated last line."""
    for line in path.read_bytes().splitlines(keepends=True):
        if line.endswith(b"\n"):
            yield _DECODE(line)


class Notes:
    """Appends the outcomes of one sender to a file."""

    def __init__(self, file: BinaryIO, sender: Sender) -> None:
        self._file = file
        self._sender = sender
        self._written = 0

    def write(self) -> None:
        """Append the outcomes that are not written yet."""
        for each in self._sender.sent[self._written :]:
            self._file.write(_ENCODE(each) + b"\n")
            self._written += 1
        self._file.flush()


async def run(folder: Path, name: str, per_s: float, partitions: int) -> None:
    """Send until asked to stop by a signal."""
    ended = asyncio.Event()
    loop = asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, ended.set)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGTERM})  # the pod starts it blocked
    async with Sender(name, os.environ.get("PARTI_ADDRESS", "127.0.0.1:5100")) as sender:
        with (folder / f"{name}{SENT_SUFFIX}").open("wb") as file:
            notes = Notes(file, sender)
            every = range(partitions)
            async with Load([sender], per_s=per_s, partitions=every, give_up_s=GIVE_UP_S):
                while not ended.is_set():
                    notes.write()
                    await asyncio.sleep(WRITE_EVERY_S)
            notes.write()
    (folder / f"{name}{DONE_SUFFIX}").touch()


def main() -> None:
    """Entry point."""
    folder = Path(sys.argv[1])
    folder.mkdir(parents=True, exist_ok=True)
    name = f"{os.environ['PARTI_POD_NAME']}.{boottime_ns()}"
    asyncio.run(run(folder, name, float(sys.argv[2]), int(sys.argv[3])))


if __name__ == "__main__":
    main()
