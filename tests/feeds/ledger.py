"""The database that real workers write to, and counts of repeated and reordered records."""

from collections import Counter
from dataclasses import dataclass, field
from typing import Any

from tests.feeds.database import Database
from tests.process.line import DIE


@dataclass
class Tally:
    """The records that one feed has run. The records of each key are numbered from 0."""

    done: set[tuple[str, int]] = field(default_factory=set)
    out_of_order: int = 0
    repeated: Counter[str] = field(default_factory=Counter)  # by the preceding fault

    def count(self, key: str, number: int, fault: str) -> None:
        if (key, number) in self.done:
            self.repeated[fault] += 1
        elif number and (key, number - 1) not in self.done:
            self.out_of_order += 1
        self.done.add((key, number))


class Ledger:
    def __init__(self) -> None:
        self.database = Database()
        self.tallies: dict[str, Tally] = {}
        self.fault = "start"
        self.fatal: tuple[str, str] | None = None  # (member, call): that worker exits in that call
        self.commit_every_s = 0  # sent to workers with each effect; 0 keeps the default
        self.slow: dict[str, float] = {}  # by feed: the duration of its next handler, in seconds

    async def answer(self, member: str, verb: str, *arguments: Any) -> object:
        answer = await self._answer(verb, arguments)
        if self.fatal == (member, verb):
            self.fatal, answer = None, DIE
        return answer

    async def _answer(self, verb: str, arguments: tuple[Any, ...]) -> object:
        if verb == "take_over":
            return await self.database.take_over(*arguments)
        if verb == "effect":
            feed = arguments[0].partition("/")[0]
            if feed in self.slow:
                return self.slow.pop(feed)
            if feed.endswith("database") and not self.database.write(*arguments):
                return False
            self.tallies[feed].count(*arguments[3:], self.fault)
        return {"commit_every_s": self.commit_every_s}
