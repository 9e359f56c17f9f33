"""Reminders on a cron schedule in a time zone."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

import parti
from parti.entities._model.cron import Cron
from parti.entities.testing import Sandbox


class Clock(parti.Entity):
    runs: list[str] = []

    async def start(self, options: dict[str, Any]) -> None:
        self.remind(Clock.ring, **options)

    async def ring(self) -> None:
        self.runs.append(f"{self.now:%d %H:%M} missed {self.missed_ticks}")

    @parti.shared
    async def read(self) -> list[str]:
        return self.runs


def ms(text):
    return round(datetime.fromisoformat(text).timestamp() * 1000)


async def test_nine_o_clock_stays_local_when_the_clocks_change_and_missed_days_run_once():
    async with Sandbox(Clock, now=datetime(2026, 3, 28, 7, tzinfo=UTC)) as box:
        clock = box.entity(Clock, "a")
        await clock.start({"cron": "0 9 * * *", "timezone": "Europe/Berlin"})
        for hours in (1, 22.5, 0.5):
            await box.advance(timedelta(hours=hours))
        await box.restart(after=timedelta(days=3))
        await box.advance()
        assert await clock.read() == ["28 08:00 missed 0", "29 07:00 missed 0", "01 07:00 missed 2"]


@pytest.mark.parametrize(
    ("now", "expected"),
    [
        ("2026-03-29T01:00+01:00", "2026-03-29T03:00+02:00"),  # 02:30 does not exist
        ("2026-10-25T02:30+02:00", "2026-10-26T02:30+01:00"),  # 02:30 occurs twice
        ("2026-10-25T02:10+01:00", "2026-10-26T02:30+01:00"),
    ],
)
def test_a_skipped_or_repeated_local_time_runs_once(now, expected):
    assert Cron("30 2 * * *", "Europe/Berlin").next_after(ms(now), ms(now)) == (0, ms(expected))


def test_counting_missed_times_is_bounded():
    now_ms = ms("2030-01-01T00:00Z")
    assert Cron("* * * * *", "UTC").next_after(0, now_ms) == (1_000, now_ms + 60_000)


@pytest.mark.parametrize(
    ("options", "cause"),
    [
        ({"cron": "0 9 * * *"}, "needs a `timezone`"),
        ({"timezone": "UTC", "after": 5}, "needs `cron`"),
        ({"cron": "0 9 * * *", "timezone": "UTC", "every": 5}, "excludes"),
        ({"cron": "0 25 * * *", "timezone": "UTC"}, "Bad hour"),
        ({"cron": "0 9 * * *", "timezone": "Europe/Atlantis"}, "Europe/Atlantis"),
    ],
)
async def test_a_wrong_schedule_fails_the_turn(options, cause):
    async with Sandbox(Clock, partitions=1) as box:
        with pytest.raises(parti.HandlerFailed, match=cause):
            await box.entity(Clock, "a").start(options)
