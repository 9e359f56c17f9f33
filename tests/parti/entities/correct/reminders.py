"""Reminders that are set again at random times, against a model that counts their runs."""

from dataclasses import dataclass
from datetime import UTC, datetime

import parti
from parti.entities.testing import Sandbox

START = datetime(2030, 1, 1, tzinfo=UTC)
# In seconds. Each schedule of cron is a period that begins at `START`.
SCHEDULES = ((45, ""), (60, ""), (200, ""), (60, "* * * * *"), (120, "*/2 * * * *"))
SILENCE_S = 90


class Clock:
    now_s = 0

    @classmethod
    def time(cls):
        return START.timestamp() + cls.now_s


class Meter(parti.Entity):
    ticks: int = 0
    silences: int = 0

    async def ensure(self, period_s: int, cron: str, after_s: int | None, takes_s: int) -> None:
        Clock.now_s += takes_s  # a tick can become due while a turn runs
        if cron:
            self.remind(Meter.tick, cron=cron, timezone="UTC")
        else:
            self.remind(Meter.tick, every=period_s, after=after_s)

    async def cancel(self) -> None:
        self.cancel_reminder(Meter.tick)

    async def read(self) -> None:
        self.remind(Meter.fall_silent, after=SILENCE_S)

    async def tick(self) -> None:
        self.ticks += 1 + self.missed_ticks

    async def fall_silent(self) -> None:
        self.silences += 1

    @parti.shared
    async def counts(self) -> tuple[int, int]:
        return self.ticks, self.silences


@dataclass
class Model:
    schedule: tuple[int, str] | None = None
    next_s: int = 0
    silent_s: int | None = None
    ticks: int = 0
    silences: int = 0

    def ensure(self, schedule, after_s):
        period_s, cron = schedule
        if after_s is not None:
            self.next_s = Clock.now_s + after_s
        elif schedule != self.schedule:
            self.next_s = Clock.now_s + period_s - (Clock.now_s % period_s if cron else 0)
        self.schedule = schedule

    def run_due(self):
        while self.schedule and self.next_s <= Clock.now_s:
            self.ticks, self.next_s = self.ticks + 1, self.next_s + self.schedule[0]
        if self.silent_s is not None and self.silent_s <= Clock.now_s:
            self.silences, self.silent_s = self.silences + 1, None


async def run(random, story):
    """Compare the runs of a repeating and of a one-time reminder with the model's."""
    Clock.now_s, model = 0, Model()
    steps = [*["same"] * 6, "slow", "slow", "other", "restart", "cancel", "read", "read", "move"]
    async with Sandbox(Meter, partitions=1, clock=Clock.time) as sandbox:
        meter = sandbox.entity(Meter, "m")
        for step in random.choices(steps, k=20):
            if step == "cancel":
                await meter.cancel()
                model.schedule = None
            elif step == "read":
                await meter.read()
                model.silent_s = Clock.now_s + SILENCE_S
            elif step == "move":
                await sandbox.move("m")
            else:
                schedule = (step != "other" and model.schedule) or random.choice(SCHEDULES)
                is_restarted = step == "restart" and not schedule[1]
                after_s = random.choice([10, schedule[0]]) if is_restarted else None
                takes_s = random.randint(1, 130) if step == "slow" else 0
                await meter.ensure(*schedule, after_s, takes_s)
                model.ensure(schedule, after_s)
            story.append(f"{Clock.now_s} s: {step}, {model}")
            Clock.now_s += random.choice([0, 1, 15, 30, 30, 44, 60, 300])
            await sandbox.advance()
            model.run_due()
            assert await meter.counts() == (model.ticks, model.silences), f"at {Clock.now_s} s"
