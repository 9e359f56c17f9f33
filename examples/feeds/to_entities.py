"""Run a source's records as calls of entities: `python to_entities.py STREAM [GENERATION]`.

An `EntityWorker` takes no sources, so run this beside any number of the cluster's sidecars: a lock
lets one of them read. After a failure it exits, and the next reader continues at the saved
positions. `parti feeds` does not show those. Another generation reads the stream from its start,
and runs each record again.
"""

import asyncio
import logging
import sys

import parti
from parti.feeds import Gap, Record, Source, SourceError
from parti.nats import NatsStream

PAUSE_S = 1
logger = logging.getLogger("to_entities")


class Account(parti.Entity):
    balance: int = 0

    async def deposit(self, amount: int) -> int:
        self.balance += amount
        return self.balance


async def follow(
    client: parti.Client, lock: parti.Lock, source: Source, partition: int, generation: str = ""
) -> None:
    name = f"{source.name}/{partition}" + (generation and f"/generation {generation}")
    key = f"positions/{name}"
    saved = await client.kv.get(key)
    position = saved.value.decode() if saved else ""
    while True:
        async for read in source.read(partition, position):
            lock.check()
            if isinstance(read, Record):
                # A repeated record has the same id, so the entity does not run it again.
                call_id = f"{name}/{read.position}"
                account = client.entity(Account, read.key.decode(), call_id=call_id)
                await account.deposit(int(read.payload))
            elif isinstance(read, Gap):
                if not read.tolerable:
                    raise SourceError(f"{read.text}: to continue, delete the key {key}")
                logger.error("partition %d: %s", partition, read.text)
            if read.position != position:
                position = read.position
                await client.kv.put(key, position)
        await asyncio.sleep(PAUSE_S)


async def main(stream: str, generation: str = "") -> None:
    async with (
        parti.Client() as client,
        client.lock(f"to-entities/{stream}") as lock,
        NatsStream(stream) as source,
        asyncio.TaskGroup() as readers,
    ):
        for partition in range(source.partitions):
            readers.create_task(follow(client, lock, source, partition, generation))


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
