"""Version 2 of a billing application. It counts in cents."""

from datetime import datetime

import billing_v1 as v1
from pydantic import BaseModel

import parti


class Charge(BaseModel):
    cents: int = 0
    at: datetime


class Refund(BaseModel):
    cents: int = 0
    at: datetime


class Account(parti.Entity, previous=v1.Account):
    version = 2
    items: list[Charge | Refund] = []
    reminded: list[Charge | Refund] = []
    history: parti.Log[Charge | Refund]

    async def book(self, item: Charge | Refund, *, remind: bool) -> int:
        self.items.append(item)
        if remind:
            self.remind(Account.note, item, after=86_400, name=str(self.history.end))
        return self.history.append(item)

    async def note(self, item: Charge | Refund) -> None:
        self.reminded.append(item)


@parti.converts(Account)
def item(old: v1.Charge | v1.Refund, new: Charge | Refund) -> None:
    new.cents = int(old.euros * 100)
