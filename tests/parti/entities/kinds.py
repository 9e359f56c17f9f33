"""Test entities that record each call in a list of lines."""

from __future__ import annotations

import asyncio
from collections import defaultdict

import parti
from parti.entities.testing import Sandbox
from tests.parti.entities.tapped import Gate

GATES: dict[str, Gate] = defaultdict(Gate)


class FullError(parti.EntityError):
    def __init__(self, *, room: int) -> None:
        super().__init__(f"room for {room}")
        self.room = room


class Log(parti.Entity):
    lines: list[str] = []

    async def add(self, line: str = "x") -> int:
        self.lines.append(line)
        return len(self.lines)

    async def add_slowly(self, gate: str) -> int:
        count = await self.add(gate)
        await GATES[gate].pass_through()
        return count

    async def add_later(self, line: str, after: float, name: str | None = None) -> None:
        self.remind(Log.add, line, after=after, name=name)

    async def cancel(self) -> None:
        self.cancel_reminder(Log.add)

    async def pass_on(self, key: str, line: str = "x") -> None:
        self.tell(Log.add, key, line=line)

    async def fail(self, *, declared: bool) -> None:
        await self.add()
        await self.add_later("x", 0)
        await self.pass_on(self.key)
        raise FullError(room=len(self.lines)) if declared else KeyError("a bug")

    async def erase(self, *lines: str) -> None:
        self.delete_state()
        self.lines += lines

    @parti.shared
    async def read(self) -> list[str]:
        return self.lines

    @parti.shared
    async def chain(self, keys: list[str], gate: str = "") -> int:
        """Call each key's entity from the previous one; the last counts its lines."""
        if len(keys) > 1:
            return await self.entity(Log, keys[0], timeout=100).chain(keys[1:])
        count = len(await self.entity(Log, keys[0], timeout=100).read())
        if gate:
            await GATES[gate].pass_through()
            count = len(await self.entity(Log, keys[0]).read())
        return count


class Diary(Log, name="diary"):
    async def copy_to(self, key: str) -> None:
        self.tell(Diary.add, key, "copy")


async def lines_of(box: Sandbox, keys: list[str]) -> list[list[str]]:
    return await asyncio.gather(*(box.entity(Log, key).read() for key in keys))
