"""The first release of a journal with maps, which counts euros. `journal.py` is the second."""

from dataclasses import dataclass
from datetime import datetime

import parti


@dataclass
class Line:
    amount: int
    note: str = ""
    at: datetime | None = None


class Journal(parti.Entity):
    title: str = ""
    lines: parti.Map[str, Line]
    totals: parti.Map[str, int]
    history: parti.Log[str]

    async def put(self, lines: dict[str, Line]) -> None:
        for key, line in lines.items():
            self.lines[key] = line
        self.totals["count"] = await self.lines.count()
        self.history.append("put")

    async def remove(self, key: str) -> None:
        del self.lines[key]

    async def end(self, how: str, then: dict[str, Line]) -> None:
        """Delete all entries in one way, and then add others."""
        if how == "clear":
            self.lines.clear()
            self.totals.clear()
        elif how in ("tell", "reminder"):
            plan = self.tell if how == "tell" else lambda x, _, *y: self.remind(x, *y, after=0)
            plan(Journal.end, self.key, "erase_entity", {})
        else:
            getattr(self, how)()
        for key, line in then.items():
            self.lines[key] = line


def numbered(count: int) -> dict[str, Line]:
    return {f"{number:04}": Line(number) for number in range(count)}
