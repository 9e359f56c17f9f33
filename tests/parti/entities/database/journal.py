"""The second release of a journal with maps: it renames a field of its lines, and counts cents."""

from dataclasses import dataclass
from datetime import datetime

import parti
from tests.parti.entities.database import journal_v1


@dataclass
class Line:
    cents: int = 0
    note: str = ""
    at: datetime | None = None


class Journal(parti.Entity, previous=journal_v1.Journal):
    version = 2
    title: str = ""
    lines: parti.Map[str, Line]
    totals: parti.Map[str, int]
    history: parti.Log[str]

    async def add(self, key: str, cents: int) -> int:
        line = self.lines[key] = await self.lines.get(key) or Line()
        line.cents += cents
        return line.cents

    @parti.shared
    async def line(self, key: str) -> Line | None:
        return await self.lines.get(key)


@parti.converts(Journal)
def line(old: journal_v1.Line, new: Line) -> None:
    if old.amount < 0:
        raise ArithmeticError(f"{old.amount} euros")
    new.cents = old.amount * 100
