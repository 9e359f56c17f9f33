"""A search service that keeps each tenant's index in the memory of the pod that owns it."""

import asyncio
import json
from collections import OrderedDict
from concurrent.futures import ThreadPoolExecutor

import parti
from examples.search.index import Index

INDEXES_MAX, LOADS_MAX = 8, 2  # so at most ten indexes are in memory

indexes: OrderedDict[tuple[int, bytes], Index] = OrderedDict()  # the least recently used first
loaders, free_loaders = ThreadPoolExecutor(LOADS_MAX), asyncio.Semaphore(LOADS_MAX)


async def load(message: parti.Message) -> Index:
    async with asyncio.timeout(message.remaining / 2):  # leaves time for the load itself
        await free_loaders.acquire()
    try:
        if message.ending:
            raise parti.GiveBack  # the partition is moving, so its next owner loads
        return await asyncio.wrap_future(loaders.submit(Index, message.key))
    finally:
        free_loaders.release()


async def search(message: parti.Message) -> str:
    tenant, document = (message.partition, message.key), int(message.payload)
    if tenant not in indexes:
        indexes[tenant] = await load(message)
        if len(indexes) > INDEXES_MAX:
            indexes.popitem(last=False)
    indexes.move_to_end(tenant)
    return json.dumps(indexes[tenant].similar(document))


async def drop(partition: int, _epoch: int) -> None:
    for tenant in [each for each in indexes if each[0] == partition]:
        del indexes[tenant]


worker = parti.Worker(search, concurrency="key", on_revoked=drop)

if __name__ == "__main__":
    worker.run_forever()
