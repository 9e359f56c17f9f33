"""Usage-based billing: each event spends a tenant's credit once, however often it is sent."""

import os
from dataclasses import dataclass
from datetime import date, timedelta

import parti

KEPT = timedelta(days=90)  # after the end of a month, until its events are forgotten
PAGE = 1_000


@dataclass
class Event:
    id: str
    day: date
    cents: int


@dataclass
class Charge:
    month: str
    cents: int
    status: str  # paid, declined or expired


class Tenant(parti.Entity):
    credit: int = 0
    first_month: str = ""  # the ids of earlier months may be forgotten
    charges: parti.Map[str, Charge]  # by the event's id
    by_month: parti.Map[str, bool]  # the same ids, as month/id, in the order of their expiry

    async def top_up(self, cents: int) -> int:
        """Add credit, and return the new total."""
        self.credit += cents
        return self.credit

    async def record(self, events: list[Event]) -> list[str]:
        """Return the status of each event. A repeated event gets its first status."""
        if any(event.cents < 0 for event in events):
            raise parti.EntityError("an event has a negative amount")
        self.remind(Tenant.expire, every=timedelta(days=1))
        known = await self.charges.get_many(event.id for event in events)
        for event in events:
            if event.id not in known:
                known[event.id] = self._charge(event)
        return [known[event.id].status for event in events]

    async def expire(self) -> None:
        """Forget the events of old months, a page in each turn."""
        self.first_month = max(self.first_month, f"{self.now - KEPT:%Y-%m}")
        page = await self.by_month.page(before=self.first_month, limit=PAGE)
        for key in page:
            del self.by_month[key]
            del self.charges[key.partition("/")[2]]
        if len(page) == PAGE:
            self.tell(Tenant.expire, self.key)

    def _charge(self, event: Event) -> Charge:
        month = event.day.isoformat()[:7]
        if month < self.first_month:  # it may have been paid before
            return Charge(month, event.cents, "expired")
        charge = Charge(month, event.cents, "declined")
        if event.cents <= self.credit:
            self.credit -= event.cents
            charge.status = "paid"
        self.charges[event.id], self.by_month[f"{month}/{event.id}"] = charge, True
        return charge


if __name__ == "__main__":
    parti.EntityWorker(Tenant, store=os.environ.get("STORE", "sqlite:///metering.db")).run_forever()
