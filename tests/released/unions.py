"""Runs one step of an application under the interpreter of any release, and prints what it reads.

python unions.py STORE_URL old|new STEP
"""
# ruff: noqa: RUF012 - each entity gets its own copy of a default

import asyncio
import sys
from dataclasses import astuple, dataclass

import parti
from parti.entities.testing import Sandbox

URL, CLASSES, STEP = sys.argv[1:]
IS_NEW = CLASSES == "new"


@dataclass
class Deposit:
    cents: int
    if IS_NEW:  # it then has the same fields as a withdrawal
        note: str = ""


@dataclass
class Withdrawal:
    cents: int
    note: str


@dataclass
class Order:
    article: str
    count: int = 1
    if IS_NEW:
        paid: str = "no"


class Account(parti.Entity):
    events: list[Deposit | Withdrawal] = []
    orders: list[Order] = []

    async def step(self, name: str) -> str:
        if name == "book":
            self.events += [Deposit(len(self.events)), Withdrawal(len(self.events), "rent")]
        elif name == "order":
            self.orders += [Order(x, paid=f"for {x}") for x in ("apples", "pears", "plums")]
        elif name == "count":
            self.orders[0].count += 1
        return " ".join(map(shown, [*self.events, *self.orders]))


class Journal(parti.Entity):
    events: parti.Log[Deposit | Withdrawal]

    async def step(self, name: str) -> str:
        if name == "book":
            self.events.extend([Deposit(self.events.end), Withdrawal(self.events.end, "rent")])
        return " ".join(map(shown, await self.events.read(0)))


KINDS = (Account, Journal)


def shown(value: object) -> str:
    return ":".join([type(value).__name__, *filter(None, map(str, astuple(value)))])


async def main() -> None:
    async with Sandbox(*KINDS, store=URL) as box:
        for kind in KINDS:
            sys.stdout.write(await box.entity(kind, "a").step(STEP) + "\n")


asyncio.run(main())
