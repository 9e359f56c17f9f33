"""An application that remembers ids: in a dict on the last release, and in a map on today's.

`python -m tests.released.seen URL` serves it.
"""

import sys

import parti

HAS_MAPS = hasattr(parti, "Map")


class Seen(parti.Entity):
    if HAS_MAPS:
        ids: parti.Map[str, int]
    else:
        ids: dict[str, int] = {}

    async def add(self, name: str) -> tuple[int, bool]:
        """Return the number of ids, and whether a map has them."""
        self.ids[name] = 1
        return await self.ids.count() if HAS_MAPS else len(self.ids), HAS_MAPS

    async def forget(self) -> None:
        self.delete_state()


if __name__ == "__main__":
    if HAS_MAPS:
        from parti.entities import _limits

        _limits.DROPPED_ENTRIES_KEPT_MS = 3_000
    parti.EntityWorker(Seen, store=sys.argv[1]).run_forever()
