"""Changes three entities with the store of whichever release runs this: `... URL`."""

import asyncio
import sys

from parti.entities.stores import Fence, Saved, Write, store_at


async def main(url):
    store = store_at(url)
    await store.take("c", [Fence(1, 0, 1, 2)])
    for number in (2, 3):
        saved = Saved(1, b'{"n":%d}' % number)
        states = {("K", "deleted"): None, ("K", "changed"): saved, ("K", "new"): saved}
        assert await store.commit([Write(Fence(1, 0, 1, number), states)])
    await store.close()


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1]))
