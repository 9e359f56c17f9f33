"""An entity whose answers differ in each run. `... ADDRESS URL` serves it with any release."""

import sys
import uuid
from collections.abc import AsyncIterator

import parti
from parti.entities import _limits as limits


class Till(parti.Entity):
    sales: list[tuple[str, str]] = []

    async def sell(self, name: str, size: int = 0) -> str:
        self.sales.append((name, uuid.uuid4().hex))
        return self.sales[-1][1] + " " * size

    async def stream(self, name: str) -> AsyncIterator[str]:
        answer = await self.sell(name)
        yield answer[:9]
        yield answer[9:]

    @parti.resumable
    async def resume(self, name: str) -> AsyncIterator[str]:
        yield await self.sell(name)

    @parti.shared
    async def read(self) -> list[tuple[str, str]]:
        return self.sales


METHODS = ("sell", "stream", "resume")


async def sale(client, name, method="sell", key="a", timeout_s=30):
    """Make or repeat the call with this id, and return its whole answer."""
    call = getattr(client.entity(Till, key, call_id=name, timeout=timeout_s), method)(name)
    return await call if method == "sell" else "".join([chunk async for chunk in call])


if __name__ == "__main__":
    limits.RECEIPT_CACHE_BYTES_MAX = 1_000
    parti.EntityWorker(Till, address=sys.argv[1], store=sys.argv[2]).run_forever()
