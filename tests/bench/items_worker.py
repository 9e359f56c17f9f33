"""The application of `tests.bench.items`: `python -m tests.bench.items_worker NOTES_FOLDER`.

Items of the set `beating` record heartbeats; those of `idle` only wait. A message with a set's name
is answered with the items running in its partition, as {name: [data, start time]}, or with their
number if it has the header `count`.
"""

import asyncio
import json
import os
import sys
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import parti
from tests.process.recorder import boottime_ns

BEAT_S = 0.2

_running: defaultdict[tuple[bytes, int], dict[str, object]] = defaultdict(dict)


@contextmanager
def _listed(set_name: bytes, item: parti.Item) -> Iterator[None]:
    _running[set_name, item.partition][item.name] = item.data, boottime_ns()
    try:
        yield
    finally:
        del _running[set_name, item.partition][item.name]


async def _list_running(message: parti.Message) -> str:
    running = _running[message.payload, message.partition]
    return json.dumps(len(running) if "count" in message.headers else running)


def main() -> None:
    worker = parti.Worker(_list_running)
    signs = os.open(Path(sys.argv[1]) / "signs", os.O_WRONLY | os.O_APPEND | os.O_CREAT)

    @worker.each("idle")
    async def wait(item: parti.Item) -> None:
        with _listed(b"idle", item):
            await asyncio.get_running_loop().create_future()

    @worker.each("beating")
    async def beat(item: parti.Item) -> None:
        began_ns = boottime_ns()
        with _listed(b"beating", item):
            while True:
                os.write(signs, f"{boottime_ns()} {item.name} {item.epoch} {began_ns}\n".encode())
                await asyncio.sleep(BEAT_S)

    worker.run_forever()


if __name__ == "__main__":
    main()
