"""The entity that `large_maps.py` measures.

python -m tests.bench.entities.sized_maps URL
"""

import hashlib
import random
import sys
from dataclasses import dataclass

import parti

READS = 20


@dataclass
class Usage:
    month: str = "2030-01"
    cents: int = 0


class Sized(parti.Entity):
    entries: parti.Map[str, Usage]

    async def add(self) -> None:
        """Read random entries, and change two."""
        numbers = random.sample(range(await self.entries.count()), READS)
        keys = (hashlib.md5(b"%d" % x, usedforsecurity=False).hexdigest() for x in numbers)
        found = await self.entries.get_many(keys)
        assert len(found) == READS
        for usage in [*found.values()][:2]:
            usage.cents += 1


if __name__ == "__main__":
    parti.EntityWorker(Sized, store=sys.argv[1]).run_forever()
