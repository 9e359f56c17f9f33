"""Runs one turn under the interpreter of any release, and prints the fields that it finds.

python notes.py STORE_URL CALL_ID NOTE
"""

import asyncio
import sys
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal

import parti
from parti.entities.testing import Sandbox


@dataclass
class Fee:
    cents: int

    def __post_init__(self) -> None:
        self.cents += 30


class Account(parti.Entity):
    notes: list[str] = parti.field(list)
    prices: dict = parti.field(dict)

    async def note(self, text: str, prices: dict) -> dict:
        self.notes.append(text)
        self.prices = self.prices or prices
        self.remind(Account.reminded, prices, after=50, name=text)
        return prices

    async def reminded(self, prices: dict) -> None:
        self.notes.append(repr(prices["one"]))

    @parti.shared
    async def read(self) -> str:
        return f"{self.notes} {self.prices}"


class Bill(parti.Entity):
    fee: Fee | None = None

    async def cents(self) -> int:
        self.fee = self.fee or Fee(100)
        return self.fee.cents


async def main(url: str, call_id: str, note: str) -> None:
    start = datetime(2030, 1, 1, 0, int(call_id), tzinfo=UTC)
    async with Sandbox(Account, Bill, store=url, now=start) as box:
        await box.advance()
        await box.entity(Account, "a", call_id=call_id).note(note, {"one": Decimal(1)})
        found = await box.entity(Account, "a").read(), await box.entity(Bill, "a").cents()
        sys.stdout.write(f"{found[0]} {found[1]}")


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
