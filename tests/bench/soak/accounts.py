"""The soak's entity worker: `python -m tests.bench.soak.accounts ADDRESS STORE KEEP_SECONDS`.

`go/main.go` and `server.py` have the same methods.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import AsyncIterator
from typing import Any

import parti


class RefusedError(parti.EntityError):
    pass


class Account(parti.Entity):
    """A count of calls and the sum of their serial numbers reveal a loss or a repeat."""

    count: int = 0
    total: int = 0
    text: str = ""

    async def deposit(self, deposit: dict[str, Any]) -> str:
        """Count a deposit here, through a tell, and through a reminder."""
        await self.note(deposit)
        self.tell(Account.note, f"told-{self.key}", deposit)
        self.remind(Account.ring, deposit["serial"], after=2, name=str(deposit["serial"]))
        return f"{self.count} {deposit['text']}"

    async def note(self, deposit: dict[str, Any]) -> None:
        self.count += 1
        self.total += deposit["serial"]

    async def ring(self, serial: int) -> None:
        self.tell(Account.note, f"reminded-{self.key}", {"serial": serial})

    async def write(self, text: str) -> None:
        self.text = text

    async def fail(self, text: str) -> None:
        self.count += 1  # must not be saved
        raise RefusedError if len(text) % 2 else RuntimeError("a planned failure")

    async def linger(self, text: str) -> str:
        await asyncio.sleep(1)
        return text

    @parti.shared
    async def balance(self) -> tuple[int, int]:
        return self.count, self.total

    @parti.shared
    async def follow(self) -> AsyncIterator[str]:
        async for _ in self.changes():
            yield self.text


if __name__ == "__main__":
    address, store, keep_s = sys.argv[1:]
    parti.EntityWorker(
        Account, address=address, store=store, remember_calls=int(keep_s), sleep_after=int(keep_s)
    ).run_forever()
