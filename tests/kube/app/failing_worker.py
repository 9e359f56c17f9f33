"""A worker container that runs out of memory: after SIGUSR2, or in the load of one partition.

Run `python -m tests.kube.app.failing_worker FOLDER [broken]`. While the folder has the file
`too-large`, the load of the partition named in it needs `LARGE_MIB`. A broken worker exits in the
load of any partition.
"""

import os
import signal
import sys
import threading
from pathlib import Path

import parti
from tests.kube.app.gains import BEAT_SUFFIX
from tests.kube.app.worker import beat
from tests.process.recorder import Recorder, boottime_ns
from tests.process.worker import Application

LARGE_MIB = 256
TOO_LARGE = "too-large"
BROKEN = "broken"


def allocate() -> None:
    """Use `LARGE_MIB` of memory for a moment."""
    pieces = [b"x" * (1 << 20) for _ in range(LARGE_MIB)]
    pieces.clear()


def main() -> None:
    """Serve until SIGTERM. Each start has a unique name, because pod names are reused."""
    folder = Path(sys.argv[1])
    member = f"{os.environ['PARTI_POD_NAME']}.{boottime_ns()}"
    name = f"{member}-{os.getpid()}"
    threading.Thread(target=beat, args=(folder / f"{name}{BEAT_SUFFIX}",), daemon=True).start()
    application = Application(Recorder(folder, member), folder / f"{member}.cannot-load")
    signal.signal(signal.SIGUSR2, lambda *_: allocate())

    async def on_assigned(partition: int, _epoch: int) -> None:
        if BROKEN in sys.argv:
            os._exit(1)
        marker = folder / TOO_LARGE
        if marker.exists() and marker.read_text() == str(partition):
            allocate()

    parti.Worker(application.handle, on_assigned=on_assigned, name=name).run_forever()


if __name__ == "__main__":
    main()
