"""The first release of a fleet tracker, which counts miles. `fleet.py` is the second."""

from datetime import date

import parti


class Vehicle(parti.Entity):
    depot: str = ""
    odometer: int = 0
    due: date | None = None
    trips: parti.Log[int]

    async def drive(self, distance: int) -> int:
        self.depot, self.due = "north", date(2030, 1, 31)
        self.odometer += distance
        self.trips.append(distance)
        return self.odometer
