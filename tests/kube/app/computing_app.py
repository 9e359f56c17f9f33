"""A worker whose handler computes, and a caller whose rate a signal changes.

`python -m tests.kube.app.computing_app serve` beside a sidecar, or `call` beside a sender. The
caller does not wait for replies, and prints one line for each call's outcome.
"""

from __future__ import annotations

import asyncio
import hashlib
import itertools
import os
import signal
import sys
import time

import parti

PARTITIONS = 256
HANDLER_S = 0.02  # of CPU, however busy the machine is
TIMEOUT_S = 20.0
QUIET, BUSY = signal.SIGUSR1, signal.SIGUSR2
# With its overhead, the higher rate needs just under half a core.
PER_S = {QUIET: 3, BUSY: 22}
# Consecutive calls go to distant partitions, because a pod may own a run of neighbours.
_STRIDE = 97


async def handle(message):
    digest, until_s = message.payload, time.thread_time() + HANDLER_S
    while time.thread_time() < until_s:
        digest = hashlib.pbkdf2_hmac("sha256", digest, b"salt", 200)
    return digest


async def call(client, partition):
    try:
        await client.send(partition=partition, payload=b"", timeout=TIMEOUT_S)
    except parti.PartiError as error:
        sys.stdout.write(f"{type(error).__name__} {error.reason.name}\n")
    else:
        sys.stdout.write("ok\n")


async def keep_calling():
    loop, received = asyncio.get_running_loop(), [QUIET]
    for number in PER_S:
        loop.add_signal_handler(number, received.append, number)
    loop.add_signal_handler(signal.SIGTERM, os._exit, 0)  # process 1 has no default action
    async with parti.Client() as client, asyncio.TaskGroup() as tasks:
        due_s = loop.time()
        for number in itertools.count():
            due_s += 1 / PER_S[received[-1]]
            await asyncio.sleep(due_s - loop.time())
            tasks.create_task(call(client, number * _STRIDE % PARTITIONS))


if __name__ == "__main__":
    if sys.argv[1] == "serve":
        parti.Worker(handle).run_forever()
    else:
        asyncio.run(keep_calling())
