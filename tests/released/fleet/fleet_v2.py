"""Version 2 of a fleet tracker. It counts in kilometres, under the same name."""

from collections.abc import AsyncIterator
from dataclasses import dataclass

import fleet_v1

import parti


@dataclass
class Trip:
    distance: int


class TooFarError(parti.EntityError):
    pass


class Van(parti.Entity, previous=fleet_v1.Van):
    version = 2
    trips: list[Trip] = []
    history: parti.Log[Trip]

    async def drive(self, trip: Trip) -> Trip:
        self.tell(Van.note, self.key, trip)
        self.remind(Van.note, trip, after=86_400, name=str(self.history.append(trip)))
        return trip

    async def note(self, trip: Trip) -> None:
        self.trips.append(trip)

    async def replay(self) -> AsyncIterator[Trip]:
        for trip in await self.history.read(0):
            yield trip

    async def refuse(self) -> None:
        raise TooFarError(*await self.history.read(0, 1))

    async def noted(self) -> list[int]:
        return [trip.distance for trip in self.trips]


@parti.converts(Van)
def trip(old: fleet_v1.Trip, new: Trip) -> None:
    new.distance = round(old.distance * 1.6)
