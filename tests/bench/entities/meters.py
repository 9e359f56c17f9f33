"""The entity of the part `maps`: a turn reads 20 of its entries and writes two.

python -m tests.bench.entities.meters URL
"""

import random
import sys
from dataclasses import dataclass

import parti

ENTRIES, READS = 10_000, 20


@dataclass
class Usage:
    month: str = "2030-01"
    status: str = "paid"
    cents: int = 0


class Meter(parti.Entity):
    entries: parti.Map[str, Usage]

    async def fill(self) -> None:
        for number in range(ENTRIES):
            self.entries[str(number)] = Usage()

    async def add(self) -> int:
        """Raise the entry "0", which counts the calls, and a random one."""
        keys = ["0", *map(str, random.sample(range(1, ENTRIES), READS - 1))]
        found = await self.entries.get_many(keys)
        assert len(found) == READS
        for key in keys[:2]:
            found[key].cents += 1
        return found["0"].cents


if __name__ == "__main__":
    parti.EntityWorker(Meter, store=sys.argv[1]).run_forever()
