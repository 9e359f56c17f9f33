"""Generic entities that count visits by key, each written in another way.

With an unpacked archive of such programs after one round of visits, this visits each entity with
JSON again, and prints the programs with a wrong answer:

    python -m tests.parti.entities.spellings.styles FOLDER
"""

from __future__ import annotations

import asyncio
import json
import logging
import sys
from pathlib import Path

import parti
from parti.entities.testing import Sandbox
from tests.parti.entities.spellings.programs import imported

# Each style is the body of `visit`, which counts a visit of `key` and returns the count.
AS_GIVEN = {
    "directly": "self.rows[key] = more(self.rows.get(key)); return count(self.rows[key])",
    "by another name": "r = self.rows; k = key; r[k] = more(r.get(k)); return count(r[k])",
    "in a loop": "for _, k in enumerate(sorted({key})): return visit(self.rows, k)",
    "in a record": "one = Ref(key); return visit(self.rows, one.id)",
    "by a method": "return self._visit(key=key)",
    "by a static method": "return self._static(self.rows, key)",
    "by a decorated method": "return self._logged(key)",
    "by further arguments": "return self._each(key)",
    "by a function": "return visit(self.rows, key)",
    "by a method of a field": "return self.book.add(key)",
    "in a returned dict": "return visit(self._rows(), key)",
    "in a nested dict": "return visit(self.groups.setdefault(f'{len(self.rows)}', {}), key)",
    "after a search": (
        "old = next((row for k, row in self.rows.items() if k == key), None)\n"
        "self.rows[key] = row = more(old); return count(row)"
    ),
    "beside a copy": "self.rows[key] = row = more({**self.rows}.get(key)); return count(row)",
    "beside texts for others": (
        "self.notes[str(key)] = f'{key}'; answer = {}\n"
        "answer[str(key)] = self._visit(key); return answer[str(key)]"
    ),
}
AS_TEXT = {
    "str": "self.rows[str(key)] = row = more(self.rows.get(str(key))); return count(row)",
    "an f-string": "return visit(self.rows, f'{key}')",
    "a percent sign": "return visit(self.rows, '%s' % (key,))",
    "format": "return visit(self.rows, '{}'.format(key))",
    "an attribute": "return visit(self.rows, key if type(key) is str else key.__str__())",
    "a new value": "key = str(key); return visit(self.rows, key)",
    "a branch": "if not isinstance(key, str): key = str(key)\nreturn self._visit(key)",
    "a later branch": "if type(key) is not str: k = str(key)\nelse: k = key\nreturn self._visit(k)",
    "a comprehension": "return sum([self._visit(k) for k in [str(x) for x in [key]]])",
    "map": "for k in map(str, [key]): return self._visit(k)",
    "a library": "return self._visit(json.loads(json.dumps(key, default=str)))",
    "a method": "return self._visit(self._text(key))",
    "a method of a field": "return self.book.pop(key)",
    "a decorator": "return self._by_text(key)",
    "the base class": "return super()._visit(str(key))",
    "a search": (
        "old = next((row for k, row in self.rows.items() if k.startswith(str(key))), None)\n"
        "self.rows = {**self.rows, str(key): more(old)}; return count(more(old))"
    ),
    "a search beside a list": (
        "self.last.append((key, more(None)))\n"
        "old = next((row for k, row in self.rows.items() if k == str(key)), None)\n"
        "self.rows = {**self.rows, str(key): more(old)}; return count(more(old))"
    ),
    "either form": (
        "old = self.rows.get(key) or self.rows.get(str(key))\n"
        "self.rows[str(key)] = row = more(old); return count(row)"
    ),
    "texts beside typed keys": "self.seen.add(key); return self._visit(str(key))",
    "texts beside a list": "self.last.append((key, more(None))); return self._visit(str(key))",
    "another argument": "self.seen.add(key); return self._visit(text)",
    "a log": (
        "n = [x for x, _ in await self.log.read(0)].count(str(key))\n"
        "self.log.append((str(key), more(None))); self.rows[str(key)] = more(None); return n + 1"
    ),
}
KEYS = {"UUID": "00000000-0000-0000-0000-00000000000{}", "date": "2027-03-0{}"}
ROWS = {"Row": ("Row(count(row) + 1)", "row.n"), "int": ("count(row) + 1", "row")}
SOURCE = """
import functools, json
from dataclasses import dataclass
from datetime import date
from typing import Generic, TypeVar
from uuid import UUID
import parti
K, V = TypeVar("K"), TypeVar("V")
@dataclass
class Row:
    n: int
@dataclass
class Ref(Generic[K]):
    id: K
def count(row): return {count} if row else 0
def more(row): return {more}
def visit(rows, key):
    rows[key] = more(rows.get(key))
    return count(rows[key])
def decorator(by_text, log=len):
    def decorate(method):
        @functools.wraps(method)
        def logged(*args, **kwargs):
            log(f"{{args}}")
            return method(*args, **kwargs)
        @functools.wraps(method)
        def with_text(self, key): return method(self, str(key))
        return with_text if by_text else logged
    return decorate
@dataclass
class Book(Generic[K, V]):
    rows: dict[K, V]
    def add(self, key): return visit(self.rows, key)
    def pop(self, key): return visit(self.rows, str(key))
class Fields(parti.Entity, Generic[K, V]):
    rows: dict[K, V] = {{}}
    groups: dict[str, dict[K, V]] = {{}}
    book: Book[K, V] = Book({{}})
    notes: dict[str, str] = {{}}
    seen: set[K] = set()
    last: list[tuple[K, V]] = []
    ref: Ref[K] | None = None
    log: parti.Log[tuple[K, V]]
    def _visit(self, key): return visit(self.rows, key)
    def _each(self, *keys): return sum(self._visit(k) for k in keys)
    def _rows(self): return self.rows
    def _text(self, key): return str(key)
    @decorator(False)
    def _logged(self, key): return visit(self.rows, key)
    @decorator(False)
    @decorator(True)
    def _by_text(self, key): return visit(self.rows, key)
    @staticmethod
    def _static(rows, key): return visit(rows, key)
class Base(Fields[K, V]):
    async def visit(self, key: K, text: str) -> int:
# This comment is not indented.
        {body}
class Visits(Base[{hints}]): ...
"""


def source(style: str, key: str, row: str, hints: str = "") -> str:
    body = (AS_GIVEN | AS_TEXT)[style].replace("\n", "\n        ")
    more, count = ROWS[row]
    return SOURCE.format(body=body, hints=hints or f"{key}, {row}", more=more, count=count)


async def counts(module, store: str, key: str, numbers) -> list[int | None]:
    """Visit the keys with these numbers, and return each count, or None for a failure."""
    found = []
    async with Sandbox(module.Visits, store=store, partitions=1) as box:
        for text in map(KEYS[key].format, numbers):
            payload = json.dumps({"call": "Visits.visit", "args": [text, text]})
            try:
                reply = await box.client.send(key="a", payload=payload, timeout=60)
                found.append(json.loads(reply.payload)["ok"])
            except parti.HandlerFailed:
                found.append(None)
    return found


def main(folder: str) -> None:
    logging.disable(logging.ERROR)
    wrong = []
    for at, (name, key, text) in enumerate(json.loads(Path(folder, "programs.json").read_text())):
        with imported(text) as module:  # key 1 has had two visits, and key 3 none
            if asyncio.run(counts(module, f"sqlite:///{folder}/{at}.db", key, [1, 3, 1])) != [
                3,
                1,
                4,
            ]:
                wrong.append(name)
    sys.stdout.write(json.dumps(wrong))


if __name__ == "__main__":
    main(sys.argv[1])
