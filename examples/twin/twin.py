"""Device twins: a watchdog notices silence, a periodic reminder averages, the site is told."""

import os
from statistics import fmean

import parti

SILENT_AFTER_S = 10
AVERAGE_EVERY_S = 5
AVERAGES_KEPT = 12


class Site(parti.Entity):
    online: int = 0

    async def count(self, change: int) -> None:
        self.online += change

    @parti.shared
    async def devices_online(self) -> int:
        return self.online


class Device(parti.Entity):
    """Its key is `site/name`."""

    online: bool = False
    readings: list[float] = parti.field(list)
    averages: list[float] = parti.field(list)

    async def report(self, celsius: float) -> None:
        self.readings.append(celsius)
        self.remind(Device.fall_silent, after=SILENT_AFTER_S)  # replaces the last one
        self.remind(Device.average, every=AVERAGE_EVERY_S)  # keeps its time
        if not self.online:
            self._switch(online=True)

    async def average(self) -> None:
        if self.readings:
            self.averages = [*self.averages, fmean(self.readings)][-AVERAGES_KEPT:]
            self.readings.clear()

    async def fall_silent(self) -> None:
        self.cancel_reminder(Device.average)
        self._switch(online=False)

    @parti.shared
    async def history(self) -> list[float]:
        return self.averages

    def _switch(self, *, online: bool) -> None:
        self.online = online
        self.tell(Site.count, self.key.partition("/")[0], 1 if online else -1)


if __name__ == "__main__":
    store = os.environ.get("STORE", "sqlite:///twins.db")
    parti.EntityWorker(Device, Site, store=store).run_forever()
