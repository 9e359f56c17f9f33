"""The measured application with logs. It is apart from `workers`, which releases run too.

python -m tests.bench.entities.journals URL
"""

from __future__ import annotations

import sys
from collections.abc import Iterable
from typing import Final

import parti
from parti.entities import _limits as limits
from tests.bench.entities.workers import Counter, Tally

# The applications in TypeScript and Go have the same numbers.
DROPS_EVERY: Final = 3
DELETES_EVERY: Final = 7
MODULUS: Final = 1_000_000_007


def folded(digest: int, serials: Iterable[int]) -> int:
    """Continue a hash that changes if a number is lost, repeated or out of order."""
    for serial in serials:
        digest = (digest * 31 + serial) % MODULUS
    return digest


class Journal(Counter, name="Counter"):
    """Appends each call's serial number. It reads and hashes entries before it removes them."""

    digest: int = 0
    serials: parti.Log[int]

    async def add_and_tell(self, serial: int) -> int:
        count, log = await super().add_and_tell(serial), self.serials
        if count % DELETES_EVERY == 0:
            digest = folded(self.digest, await log.read(log.first))
            self.delete_state()
            self.count, self.digest = count, digest
        elif count % DROPS_EVERY == 0:
            self.digest = folded(self.digest, await log.read(log.first, 1))
            log.drop_before(log.first + 1)
        log.append(serial)
        return count

    @parti.shared
    async def journal(self) -> tuple[int, list[int]]:
        return self.digest, await self.serials.read(self.serials.first)


class History(parti.Entity):
    entries: parti.Log[dict[str, str]]

    async def fill(self, count: int) -> int:
        self.entries.extend([{"role": "user", "text": "x" * 200}] * count)
        return self.entries.end

    async def reply(self) -> int:
        last = await self.entries.read(-20)
        self.entries.extend(last[-2:])
        return len(last)


if __name__ == "__main__":
    limits.DROPPED_ENTRIES_KEPT_MS = 5_000  # so that a short run deletes rows during its faults
    parti.EntityWorker(Journal, Tally, History, store=sys.argv[1]).run_forever()
