"""A worker whose handlers sleep, so that they cause load by time but use no processor.

`python -m tests.kube.app.busy_worker PARTITIONS`, beside a sidecar. The cluster's first pod also
sends: evenly to all partitions, and without a pause to the hot partition.
"""

import asyncio
import itertools
import os
import sys
import threading
from contextlib import suppress

import parti

HOT_PARTITION = 0
HANDLER_S = 0.4
EVEN_LOAD = 6.4  # running handlers in the whole cluster, besides the hot partition's one


async def handle(_message):
    await asyncio.sleep(HANDLER_S)


async def send(client, partition):
    with suppress(parti.PartiError):  # the scenario checks the placement, not the messages
        await client.send(partition=partition, payload=b"")


async def keep_hot(client):
    while True:
        await asyncio.gather(send(client, HOT_PARTITION), asyncio.sleep(HANDLER_S))


async def generate_load(partitions):
    loop = asyncio.get_running_loop()
    async with parti.Client() as client, asyncio.TaskGroup() as tasks:
        tasks.create_task(keep_hot(client))
        begun_s = loop.time()
        for number, partition in enumerate(itertools.cycle(range(1, partitions))):
            await asyncio.sleep(begun_s + number * HANDLER_S / EVEN_LOAD - loop.time())
            tasks.create_task(send(client, partition))


def main():
    if os.environ["PARTI_POD_NAME"].endswith("-0"):
        load = generate_load(int(sys.argv[1]))
        threading.Thread(target=asyncio.run, args=(load,), daemon=True).start()
    parti.Worker(handle).run_forever()


if __name__ == "__main__":
    main()
