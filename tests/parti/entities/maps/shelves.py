"""An entity that runs the steps of `generator.py` on two maps, in three releases.

The first release has a dict. The third saves every number plus `OFFSET`, and converts old entries.
`python -m tests.parti.entities.maps.shelves URL [offset]` serves the second or the third.
"""

import asyncio
import sys
from collections.abc import AsyncIterator
from typing import Any

import parti

OFFSET = 1_000_000


class Undone(parti.EntityError):
    pass


class DictShelf(parti.Entity, name="Shelf"):
    turn: int = 0
    left: dict[str, list[int]] = {}

    async def fill(self, items: dict[str, list[int]]) -> None:
        self.left = items


class Shelf(parti.Entity):
    turn: int = 0  # counts the saved turns, which puts all replies in order
    left: parti.Map[str, list[int]]
    right: parti.Map[str, list[int]]

    async def run(self, steps: list[list[Any]]) -> dict[str, Any]:
        turn = self.turn + 1
        seen = [await self._step(*step) for step in steps]
        self.turn = turn
        return {"turn": turn, "seen": seen}

    @parti.shared
    async def read(self, steps: list[list[Any]]) -> dict[str, Any]:
        return await self._read(steps)

    @parti.shared
    async def watch(self, steps: list[list[Any]]) -> AsyncIterator[dict[str, Any]]:
        async for _ in self.changes():
            yield await self._read(steps)

    async def _read(self, steps):
        return {"seen": [await self._step(*step) for step in steps], "turn": self.turn}

    async def _step(self, *step):
        offset = OFFSET * (self.version - 1)

        def pairs(found):
            return [[key, [x - offset for x in value]] for key, value in found.items()]

        match step:
            case "get", name, key:
                value = await getattr(self, name).get(key)
                return None if value is None else [x - offset for x in value]
            case "many", name, keys:
                return sorted(pairs(await getattr(self, name).get_many(keys)))
            case "page", name, bounds:
                return pairs(await getattr(self, name).page(**bounds))
            case "count", name:
                return await getattr(self, name).count()
        return await self._change(offset, *step)

    async def _change(self, offset, *step):
        match step:
            case "set", name, key, number:
                getattr(self, name)[key] = [number + offset]
            case "edit", name, key, number:
                (await getattr(self, name).get(key) or []).append(number + offset)
            case "delete", name, key:
                del getattr(self, name)[key]
            case "clear", name:
                getattr(self, name).clear()
            case ("reset",):
                self.delete_state()
            case ("erase",):
                self.erase_entity()
            case "wait", ms:
                await asyncio.sleep(ms / 1000)
            case ("fail",):
                raise Undone
            case _:
                raise ValueError(step)


class OffsetShelf(Shelf, name="Shelf"):
    version = 2

    @classmethod
    def upgrade_entry(cls, _field: str, raw: Any, _version: int) -> list[int]:
        return [x + OFFSET for x in raw]


if __name__ == "__main__":
    kind = OffsetShelf if sys.argv[2:] == ["offset"] else Shelf
    parti.EntityWorker(kind, store=sys.argv[1]).run_forever()
