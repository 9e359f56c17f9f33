"""The second release of a fleet tracker: it renames a field, and counts metres instead of miles."""

from datetime import date

import parti
from tests.parti.entities.database import fleet_v1

MILE = 1_609


class Vehicle(parti.Entity, previous=fleet_v1.Vehicle):
    version = 2
    site: str = ""
    odometer: int = 0
    due: date | None = None
    trips: parti.Log[int]

    async def drive(self, distance: int) -> int:
        self.odometer += distance
        self.trips.append(distance)
        return self.odometer

    async def scrap(self) -> None:
        self.delete_state()


@parti.converts(Vehicle)
def fields(old: fleet_v1.Vehicle, new: Vehicle) -> None:
    if old.odometer < 0:
        print("what a conversion prints is not a part of an export")  # noqa: T201
        raise ArithmeticError(f"{old.odometer} miles")
    new.site, new.odometer = old.depot, old.odometer * MILE


@parti.converts(Vehicle, "trips")
def trip(old: int) -> int:
    return old * MILE
