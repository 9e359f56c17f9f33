"""The soak's verdict on the sizes of a process."""

from __future__ import annotations

import pytest

from tests.bench.soak import verdict


@pytest.mark.parametrize(
    ("size_at", "expected"),
    [
        (lambda minute: min(70 + 3 * minute, 140), "level"),
        (lambda minute: 70 + 8 * (minute % 7), "level"),
        (lambda minute: 70 + 8 * (minute % 7) + minute / 2, "growing"),
        (lambda minute: 190 if minute == 45 else 160, "level"),
        (lambda minute: 190 if minute == 25 else 100 + minute / 2, "growing"),
        (lambda minute: 300 if minute == 5 else 70, "too large"),
    ],
)
def test_a_leak_is_told_from_warming_up_and_from_snapshots(size_at, expected):
    assert verdict([size_at(minute) for minute in range(60)]) == expected
