"""Sells numbered seats. Shows, accounts and orders change each other only with tells."""

import os
from collections.abc import AsyncGenerator
from dataclasses import dataclass

import parti

BOX_OFFICE = "box office"  # the account that gets the money
FINAL = ("done", "unavailable", "declined", "expired")


class RejectedError(parti.EntityError):
    """Raised only by methods that have a caller. A method that is told replies with a tell."""


@dataclass
class Seating:
    """The order that has each seat. A seat that is in neither dict is free."""

    held: dict[int, str]
    sold: dict[int, str]


class Show(parti.Entity):
    """Decides who gets a seat, and whether a hold is confirmed or expires."""

    seats: int = 0
    price: int = 0
    hold_seconds: float = 0.0
    held: dict[int, str] = parti.field(dict)
    sold: dict[int, str] = parti.field(dict)

    async def announce(self, seats: int, price: int, hold_seconds: float = 600.0) -> None:
        if seats < 1 or price < 0 or not 0 < hold_seconds <= 86_400:
            raise RejectedError("a show needs seats, a price, and holds of at most a day")
        if not self.seats:
            self.seats, self.price, self.hold_seconds = seats, price, hold_seconds

    async def hold(self, order: str, seats: list[int]) -> None:
        if not all(map(self._is_free, seats)):
            self.tell(Order.unavailable, order)
            return
        self.held.update(dict.fromkeys(seats, order))
        self.remind(Show.expire, order, after=self.hold_seconds, name=order)
        self.tell(Order.held, order, len(seats) * self.price)

    async def confirm(self, order: str) -> None:
        if seats := self._end_hold(order):  # otherwise `expire` has already told the order
            self.sold.update(dict.fromkeys(seats, order))
            self.tell(Order.confirmed, order)

    async def expire(self, order: str) -> None:
        if self._end_hold(order):
            self.tell(Order.expired, order)

    async def release(self, order: str) -> None:
        self._end_hold(order)

    @parti.shared
    async def seating(self) -> Seating:
        return Seating(self.held, self.sold)

    def _is_free(self, seat: int) -> bool:
        return 1 <= seat <= self.seats and seat not in self.held and seat not in self.sold

    def _end_hold(self, order: str) -> list[int]:
        """Free the seats that this order still holds, and return them."""
        seats = [seat for seat, holder in self.held.items() if holder == order]
        for seat in seats:
            del self.held[seat]
        self.cancel_reminder(order)
        return seats


class Account(parti.Entity):
    cents: int = 0

    async def deposit(self, cents: int) -> None:
        """Add money. This is also the refund, so it has no condition."""
        self.cents += cents

    async def charge(self, order: str, cents: int) -> None:
        if cents > self.cents:
            self.tell(Order.declined, order)
        else:
            self.cents -= cents
            self.tell(Order.charged, order, cents)

    @parti.shared
    async def balance(self) -> int:
        return self.cents


class Order(parti.Entity):
    """One purchase: hold the seats, take the money, confirm the hold, and pay the box office."""

    status: str = "new"  # then holding, paying, confirming, and one of FINAL
    buyer: str = ""
    show: str = ""
    cents: int = 0

    async def place(self, buyer: str, show: str, seats: list[int]) -> None:
        """Start the order. The caller chooses its key, so a retry at any time does nothing."""
        if self._begin(buyer, show, seats):
            self.tell(Show.hold, show, self.key, seats)

    async def held(self, cents: int) -> None:
        self.status, self.cents = "paying", cents
        self.tell(Account.charge, self.buyer, self.key, cents)

    async def unavailable(self) -> None:
        self.status = "unavailable"

    async def charged(self, cents: int) -> None:
        if self.status == "paying":
            self.status = "confirming"
            self.tell(Show.confirm, self.show, self.key)
        else:  # the hold expired during the payment
            self.tell(Account.deposit, self.buyer, cents)

    async def declined(self) -> None:
        if self.status == "paying":
            self.status = "declined"
            self.tell(Show.release, self.show, self.key)

    async def confirmed(self) -> None:
        self.status = "done"
        self.tell(Account.deposit, BOX_OFFICE, self.cents)

    async def expired(self) -> None:
        if self.status == "confirming":  # the confirmation was too late
            self.tell(Account.deposit, self.buyer, self.cents)
        if self.status not in FINAL:
            self.status = "expired"

    @parti.shared
    async def current(self) -> str:
        return self.status

    @parti.shared
    async def follow(self) -> AsyncGenerator[str]:
        """Yield the status whenever it changes, until it is final."""
        async for _ in self.changes():
            yield self.status
            if self.status in FINAL:
                return

    def _begin(self, buyer: str, show: str, seats: list[int]) -> bool:
        # Later steps use these as keys and names, and have no caller to report a bad one to.
        if not all(name.isprintable() and 0 < len(name) <= 100 for name in (self.key, buyer)):
            raise RejectedError("an order and a buyer need names of 1 to 100 characters")
        if not seats or len(set(seats)) < len(seats):
            raise RejectedError(f"name each seat once, not {seats}")
        if self.status != "new":
            return False
        self.status, self.buyer, self.show = "holding", buyer, show
        return True


if __name__ == "__main__":
    store = os.environ.get("STORE", "sqlite:///tickets.db")
    parti.EntityWorker(Show, Account, Order, store=store).run_forever()
