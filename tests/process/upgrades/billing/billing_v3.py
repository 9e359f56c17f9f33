"""Version 3 of a billing application. A refund is a negative credit, and a field is renamed."""

from datetime import datetime

import billing_v2 as v2
from pydantic import BaseModel

import parti


class Charge(BaseModel):
    cents: int = 0
    at: datetime


class Credit(BaseModel):
    cents: int = 0
    at: datetime


class Account(parti.Entity, previous=v2.Account):
    version = 3
    owner: str = ""
    booked: list[Charge | Credit] = []
    reminded: list[Charge | Credit] = []
    history: parti.Log[Charge | Credit]

    async def book(self, item: Charge | Credit, *, remind: bool) -> int:
        self.booked.append(item)
        if remind:
            self.remind(Account.note, item, after=86_400, name=str(self.history.end))
        return self.history.append(item)

    async def note(self, item: Charge | Credit) -> None:
        self.reminded.append(item)

    @parti.shared
    async def read(self) -> tuple[str, list[list[tuple[str, int, str]]]]:
        reminded = sorted(self.reminded, key=lambda item: abs(item.cents))
        places = self.booked, await self.history.read(0), reminded
        return self.owner, [[(type(x).__name__, x.cents, f"{x.at:%Z}") for x in y] for y in places]


@parti.converts(Account)
def refund(old: v2.Refund) -> Credit:
    return Credit(cents=-old.cents, at=old.at)


@parti.converts(Account)
def account(old: v2.Account, new: Account) -> None:
    new.owner, new.booked = old.key, parti.converted(old.items, list[Charge | Credit])
