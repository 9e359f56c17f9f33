"""Pauses are measured between messages and at both ends of the load."""

from collections import Counter

from tests.process.chaos.notes import HandlerCall
from tests.process.chaos.pauses import histogram, histogram_lines, pauses_ms

MS = 1_000_000


def entered(partition: int, at_ms: int) -> HandlerCall:
    return HandlerCall(at_ms * MS, partition, 1, 0, at_ms * MS + 1, "a")


def test_pauses_between_messages_and_at_both_ends() -> None:
    calls = [entered(0, 1_300), entered(0, 1_400), entered(1, 1_050), entered(0, 1_900)]
    found = pauses_ms([*calls, entered(1, 1_950), entered(1, 9_000)], 2, 1_000 * MS, 2_500 * MS)
    assert found == [(0, 300), (0, 500), (1, 900), (0, 600), (1, 550)]


def test_a_partition_that_was_never_served() -> None:
    assert pauses_ms([], 1, 0, 5_000 * MS) == [(0, 5_000)]


def test_the_histogram_has_bounds() -> None:
    counted = histogram([200, 499.9, 500, 70_000])
    assert counted == Counter({200: 2, 500: 1, 60_000: 1})
    assert histogram_lines(counted) == [
        "     200..500 ms  2",
        "    500..1000 ms  1",
        "60000 ms and more  1",
    ]
