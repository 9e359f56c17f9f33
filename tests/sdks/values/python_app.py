"""The table's program in Python: `old STORE` and `new STORE` serve, and `call` calls.

The programs in `typescript/` and `go/` have the same kinds. Annotations are evaluated here, because
they depend on the row.
"""

import asyncio
import json
import sys
from collections.abc import AsyncIterator
from dataclasses import dataclass
from typing import Any

import msgspec

import parti
from parti.entities._model.kinds import kind_for
from tests.sdks.values.table import ABSENT, ROWS, Row

TIMEOUT_S = 60


class Carrier(parti.EntityError):
    pass


def verdict(row: Row, value: Any) -> str:
    """Compare a value with the row's. `repr` finds NaN equal, and `type` tells 0 from False."""
    equal = value == row.python or repr(value) == repr(row.python)
    typed = row.hint is Any or type(value) is type(row.python)
    return "equal" if equal and typed else f"changed to {value!a}"


def kind_of(row: Row, name: str, number: int = 1) -> tuple[Any, Any]:  # noqa: C901 - methods
    @dataclass
    class Box:
        payload: row.hint

    refuses_null = row.python is ABSENT and row.hint == list[int]

    class Kind(parti.Entity, name=name):
        version = number
        turns: int = 0
        payload: row.hint if refuses_null else row.hint | None = [] if refuses_null else None

        @classmethod
        def upgrade(cls, saved: dict[str, Any], _version: int) -> dict[str, Any]:
            return saved

        async def tell_itself(self) -> None:
            self.tell(Kind.receive, self.key, Box(row.python))

        async def remind_itself(self) -> None:
            self.remind(Kind.receive, Box(row.python), after=0)

        async def receive(self, box: Box) -> None:
            self.turns = 1 if verdict(row, box.payload) == "equal" else 2

        @parti.shared
        async def arrived(self) -> int:
            return self.turns

        async def pour(self) -> AsyncIterator[Box]:
            self.delete_state()  # another language may be unable to read the default
            yield Box(row.python)

        async def put(self) -> None:
            self.turns, self.payload = 1, row.python

        async def check(self) -> str:
            self.turns += 1
            return verdict(row, self.payload) if self.turns > 1 else "missing"

        @parti.shared
        async def take(self, box: Box) -> str:
            return verdict(row, box.payload)

        @parti.shared
        async def give(self) -> Box:
            return Box(row.python)

        @parti.shared
        async def throw(self) -> None:
            raise Carrier({"payload": row.python})

    return Kind, Box


def logged(row: Row) -> Any:
    _, box = kind_of(row, row.name)

    class Kind(parti.Entity, name=f"{row.name}Logged"):
        entries: parti.Log[box]

        async def put(self) -> None:
            self.entries.append(box(row.python))

        async def check(self) -> str:
            return verdict(row, (await self.entries.read(0))[0].payload)

    return Kind


def with_default(row: Row) -> Any:
    """Return a kind whose default is the value, or one that reports why that is refused."""
    try:

        class Kind(parti.Entity, name=f"{row.name}Default"):
            payload: row.hint = row.python

            async def check(self) -> str:
                return verdict(row, self.payload)

        kind_for(Kind).initial()
    except (TypeError, ValueError) as error:
        refusal = f"failed: {error!a}"

        class Kind(parti.Entity, name=f"{row.name}Default"):
            async def check(self) -> str:
                return refusal

    return Kind


def without_payload(name: str) -> Any:
    """Return the new version of a kind from which the field `payload` was removed."""

    class Kind(parti.Entity, name=name):
        turns: int = 0

        async def check(self) -> str:
            self.turns += 1
            return "equal" if self.turns > 1 else "missing"

    return Kind


@dataclass
class OldTerms:
    days: int = 1


@dataclass
class OldCard:
    tier: int = 0
    rebate: int = 0


@dataclass
class OldItem:
    id: int
    note: str


class OldProfile(parti.Entity, name="Profile"):
    credit: int = 0
    bought: int = 0
    terms: OldTerms = OldTerms()
    card: OldCard = OldCard()
    items: list[OldItem] = []  # noqa: RUF012 - copied for each entity

    async def fill(self) -> None:
        self.credit, self.bought, self.terms, self.card = 500, 100, OldTerms(2), OldCard(1, 7)
        self.items = [OldItem(1, "a"), OldItem(2, "b")]

    async def read(self) -> dict[str, Any]:
        return {x: getattr(self, x) for x in ("credit", "bought", "terms", "card", "items")}


@dataclass
class NewTerms:
    days: int = 1
    fee: int = 5


@dataclass
class NewCard:
    tier: int = 0


@dataclass
class NewItem:
    id: int


class NewProfile(parti.Entity, name="Profile"):
    terms: NewTerms = NewTerms()
    card: NewCard = NewCard()
    items: list[NewItem] = []  # noqa: RUF012 - copied for each entity

    async def edit(self) -> list[int]:
        self.terms.days += 1
        self.card.tier += 1
        del self.items[0]
        return [self.terms.days, self.terms.fee]


@dataclass
class Entry:
    author: str
    size: float
    tags: list[str]


ENTRY = Entry("python", 1e21, ["é\0🍎"])


async def appended(entries: parti.Log[Entry]) -> list[Entry]:
    entries.append(ENTRY)
    return await entries.read(0)


class OldDiary(parti.Entity, name="Diary"):
    pages: parti.Log[Entry]
    notes: list[Entry] = []  # noqa: RUF012 - copied for each entity

    async def write(self) -> list[Entry]:
        return await appended(self.pages)

    async def note(self) -> list[Entry]:
        self.notes.append(ENTRY)
        return self.notes


class NewDiary(parti.Entity, name="Diary"):
    pages: parti.Log[Entry]
    notes: parti.Log[Entry]

    async def write(self) -> list[Entry]:
        return await appended(self.pages)

    async def note(self) -> list[Entry]:
        return await appended(self.notes)


async def outcomes(client: parti.Client, row: Row) -> dict[str, str]:
    kind, box = kind_of(row, row.name)
    entity = client.entity(kind, "python", timeout=TIMEOUT_S)

    async def argument() -> str:
        return await entity.take(box(row.python))

    async def result() -> str:
        return verdict(row, (await entity.give()).payload)

    async def chunk() -> str:
        [only] = [each async for each in entity.pour()]
        return verdict(row, only.payload)

    async def error() -> str:
        try:
            await entity.throw()
        except Carrier as raised:
            if row.python is ABSENT:  # an error's argument has no annotation that could refuse it
                return "untyped"
            return verdict(row, msgspec.convert(raised.args[0], box, str_keys=True).payload)
        return "no error"

    found = {}
    for place in (argument, result, chunk, error)[row.python is ABSENT :]:
        try:
            found[place.__name__] = await place()
        except (parti.PartiError, TypeError, ValueError) as failure:
            found[place.__name__] = f"failed: {failure!a}"
    return found


async def call() -> None:
    async with parti.Client() as client:
        found = await asyncio.gather(*(outcomes(client, row) for row in ROWS))
    sys.stdout.write(json.dumps({row.name: x for row, x in zip(ROWS, found, strict=True)}))


if __name__ == "__main__":
    if sys.argv[1] == "call":
        asyncio.run(call())
    else:
        is_old = sys.argv[1] == "old"
        kinds = [kind_of(row, row.name)[0] for row in ROWS]
        for row in ROWS:
            name = f"{row.name}Removed"
            kinds.append(kind_of(row, name)[0] if is_old else without_payload(name))
            raised, _ = kind_of(row, f"{row.name}Raised", 1 if is_old else 2)
            kinds += [logged(row), with_default(row), raised]
        kinds += [OldProfile, OldDiary] if is_old else [NewProfile, NewDiary]
        parti.EntityWorker(*kinds, store=sys.argv[2]).run_forever()
