"""Has a worker of the last release read a stream of each broker, and archives its positions.

`python -m tests.released.record_feeds` adds to `stored/feeds-BROKER.tar.xz`. A position is valid
only with the broker's own data, so an archive has both. Each release has one stream in it, of
which it has handled the record "1", but not "2".
"""

import asyncio
import json
import shutil
import signal
import sys
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path
from subprocess import PIPE
from tempfile import TemporaryDirectory
from typing import Any, Final

import parti
from parti.testing import FakeSidecar
from parti_common.formats.checkpoints import PREFIX
from tests.feeds.memory import stored
from tests.feeds.servers import KINDS, START_S
from tests.process.ports import claimed_base_port
from tests.released.archives import STORED, pack, unpack
from tests.released.programs import LAST_VERSION, Programs, released

POSITIONS: Final = "positions.json"  # by stream: the store's keys while it ran, and after its stop
_DATA: Final = {"nats": "jetstream", "redis": "appendonlydir", "kafka": "data"}


def archive_of(kind: str) -> Path:
    return STORED / f"feeds-{kind}.tar.xz"


@contextmanager
def archived_broker(kind: str, folder: Path) -> Iterator[tuple[Any, dict[str, Any]]]:
    """Run a broker on its archived data. Yield it, and the archived positions."""
    with claimed_base_port() as port:
        broker, positions = KINDS[kind](folder, port), {}
        if archive_of(kind).exists():
            broker.command()  # Kafka formats its folder, and then does not do so again
            shutil.rmtree(folder / _DATA[kind], ignore_errors=True)
            unpack(archive_of(kind), folder)
            positions = json.loads((folder / POSITIONS).read_text())
        try:
            broker.start()
            yield broker, positions
        finally:
            broker.kill()


async def read_one_record(programs: Programs, broker: Any, name: str) -> list[dict[str, str]]:
    """Return the keys of the feed as a crash would leave them, and as a graceful stop does."""

    async def keys() -> dict[str, str]:
        return {x.key.decode(): x.entry.value.decode() async for x in client.kv.range(PREFIX)}

    await broker.create(name, 1, *([{"retention.ms": "-1"}] if broker.kind == "kafka" else []))
    async with (
        FakeSidecar(partitions=1) as sidecar,
        parti.Client(sidecar.address) as client,
        broker.source(name) as publisher,
    ):
        await publisher.publish("a", "1")
        arguments = (sidecar.address, broker.kind, broker.address, name)
        command = programs.with_sdk("tests.released.reading", *arguments)
        worker = await asyncio.create_subprocess_exec(*command, stdin=PIPE, stdout=PIPE)
        try:
            assert await asyncio.wait_for(worker.stdout.readline(), START_S) == b"1\n"
            await stored(sidecar, lambda one: one.position)
            running = await keys()
        finally:
            await asyncio.wait_for(worker.communicate(b"\n"), START_S)
        await publisher.publish("a", "2")
        return [running, await keys()]


def record(kind: str, releases: Mapping[str, Programs]) -> None:
    with ExitStack() as stack:
        folder, kept = (Path(stack.enter_context(TemporaryDirectory())) for _ in range(2))
        broker, positions = stack.enter_context(archived_broker(kind, folder))
        for version, programs in releases.items():
            name = f"v{version.replace('.', '_')}"
            positions[name] = asyncio.run(read_one_record(programs, broker, name))
        broker.signal(signal.SIGTERM)
        broker.wait()
        shutil.copytree(folder / _DATA[kind], kept / _DATA[kind])
        (kept / POSITIONS).write_text(json.dumps(positions, indent=1))
        pack(kept, archive_of(kind))


if __name__ == "__main__":
    for each in sys.argv[1:] or KINDS:
        record(each, {LAST_VERSION: released()})
