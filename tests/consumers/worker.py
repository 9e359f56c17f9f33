"""A worker that consumes a stream and prints what it does: `worker.py SERVER STREAM`.

A record has four words: its number, its duration in milliseconds, how many of its deliveries fail,
and whether they `raise` or answer with `nak`. An empty record has the number 0. With `NO_CANCEL`
set, the consumer misses its item's cancellation, as it does for a moment after a freeze.
"""

import asyncio
import functools
import os
import sys
import time

import parti
from parti.nats import consume


async def handle(item, record):
    number, ms, failures, how = (record.data.decode() or "0 0 0 raise").split()

    def note(what):
        line = f"event {time.time_ns()} {what} {item.name} {number} {item.epoch} {os.getpid()}\n"
        os.write(1, line.encode())

    note("began")
    try:
        await asyncio.sleep(int(ms) / 1000)
    except asyncio.CancelledError:
        note("cancelled")
        raise
    if record.metadata.num_delivered > int(failures):
        note("ended")
    elif how == "nak":
        await record.nak()
    else:
        raise ValueError("out of stock")


async def region(item):
    server, stream = sys.argv[1:]
    subject, handler = stream + ".{{.PartitionID}}", functools.partial(handle, item)
    consuming = consume(item, stream, subject, handler, prefix="app", servers=server)
    try:
        await (asyncio.shield(consuming) if os.getenv("NO_CANCEL") else consuming)
    finally:
        os.write(1, b"the item has stopped\n")


if __name__ == "__main__":
    worker = parti.Worker()
    worker.each("regions")(region)
    worker.run_forever()
