"""A worker whose handler computes, and a caller whose rate a signal changes.

`python -m tests.kube.app.computing_app serve` beside a sidecar, or `call` beside a sender. The
caller does not wait for replies, and prints one line for each call's outcome.
"""

import asyncio
import hashlib
import itertools
import os
import signal
import sys
import time

import parti

PARTITIONS = 256
CALL_S = 0.011  # under the scenario's CPU limit, a call takes about 70 ms
TIMEOUT_S = 5.0  # below the handover timeout, as the manual advises
REMAINING_S_MIN = TIMEOUT_S / 2
TOO_LATE = "too little time is left"
QUIET, BUSY = signal.SIGUSR1, signal.SIGUSR2
# The higher rate needs 0.52 cores. That is more than the scenario's three pods have, 86 % of four,
# which is well beyond the autoscaler's tolerance, and 69 % of five.
PER_S = {QUIET: 5, BUSY: 47}
# Consecutive calls go to distant partitions, because a pod may own a run of neighbours.
_STRIDE = 97


class Computing:
    """Computes until the process has used `CALL_S` of CPU since the previous call ended.

    The SDK's own share of that varies with the machine's load. As the manual advises, the handler
    sheds a call that has waited long, so that none times out when the overload begins.
    """

    def __init__(self):
        self._until_s = 0.0

    async def handle(self, message):
        if message.remaining < REMAINING_S_MIN:
            raise TimeoutError(TOO_LATE)
        digest = message.payload
        self._until_s = max(self._until_s + CALL_S, time.process_time() + CALL_S / 4)
        while time.process_time() < self._until_s:
            digest = hashlib.pbkdf2_hmac("sha256", digest, b"salt", 200)
        return digest


async def call(client, partition):
    try:
        await client.send(partition=partition, payload=b"", timeout=TIMEOUT_S)
    except parti.PartiError as error:
        outcome = f"{type(error).__name__} {error.reason.name}"
        sys.stdout.write(f"{TOO_LATE if TOO_LATE in str(error) else outcome}\n")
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
        parti.Worker(Computing().handle).run_forever()
    else:
        asyncio.run(keep_calling())
