"""Version 1 of a billing application."""

from datetime import datetime
from decimal import Decimal

from pydantic import BaseModel

import parti


class Charge(BaseModel):
    euros: Decimal = Decimal(0)
    at: datetime


class Refund(BaseModel):
    euros: Decimal = Decimal(0)
    at: datetime


class Account(parti.Entity):
    version = 1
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
