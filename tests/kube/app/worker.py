"""The worker container: it records every message, and a heartbeat, in a shared folder.

Run `python -m tests.kube.app.worker FOLDER` beside a sidecar. The folder outlives the pod. A killed
process leaves executions without an exit; they lasted at least until its last heartbeat. After
SIGUSR1, every new handler hangs.
"""

import asyncio
import os
import signal
import sys
import threading
import time
from pathlib import Path

import parti
from tests.kube.app.gains import BEAT_SUFFIX
from tests.process.recorder import Recorder, boottime_ns
from tests.process.worker import Application

BEAT_S = 0.02


def beat(path: Path) -> None:
    """Keep overwriting the file with the current time, as eight bytes."""
    file = os.open(path, os.O_WRONLY | os.O_CREAT)
    while True:
        os.pwrite(file, boottime_ns().to_bytes(8, "big"), 0)
        time.sleep(BEAT_S)


def read_beats(folder: Path) -> dict[str, int]:
    """Return the last heartbeat of each worker."""
    return {
        path.name.removesuffix(BEAT_SUFFIX): int.from_bytes(path.read_bytes(), "big")
        for path in folder.glob(f"*{BEAT_SUFFIX}")
    }


def main() -> None:
    """Serve until a signal arrives. Each start has a unique name, because pod names are reused."""
    folder = Path(sys.argv[1])
    folder.mkdir(parents=True, exist_ok=True)
    member = f"{os.environ['PARTI_POD_NAME']}.{boottime_ns()}"
    name = f"{member}-{os.getpid()}"
    threading.Thread(target=beat, args=(folder / f"{name}{BEAT_SUFFIX}",), daemon=True).start()
    application = Application(Recorder(folder, member), folder / f"{member}.cannot-load")
    hangs = threading.Event()
    signal.signal(signal.SIGUSR1, lambda *_: hangs.set())

    async def handle(message: parti.Message) -> bytes:
        if hangs.is_set():
            await asyncio.Event().wait()
        return await application.handle(message)

    parti.Worker(handle, on_revoked=application.on_revoked, name=name).run_forever()


if __name__ == "__main__":
    main()
