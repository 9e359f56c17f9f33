"""When the gateway estimates its clients' timeout, and when it forgets the estimate."""

import pytest

from parti_gateway.owner.hang_ups import WASTED_IN_A_ROW, HangUps


def after_hang_ups(started_ms, *, answers=False):
    hang_ups = HangUps()
    for _ in range(WASTED_IN_A_ROW):
        hang_ups.hung_up(1_000, started_ms, 5_000)
        if answers:
            hang_ups.answered()
    return hang_ups


def test_only_requests_that_start_too_late_in_a_row_give_an_estimate():
    assert after_hang_ups(4_900).until_ms > 4_000
    assert not after_hang_ups(4_900, answers=True).until_ms
    assert not after_hang_ups(0).until_ms, "they never started"
    assert not after_hang_ups(1_100).until_ms, "they are long polls"


@pytest.mark.parametrize(
    ("now_ms", "has_backlog", "is_kept"),
    [(9_000, True, True), (9_000, False, False), (9_500, True, False)],
)
def test_the_estimate_ends_with_the_backlog_or_the_hang_ups(now_ms, has_backlog, is_kept):
    hang_ups = after_hang_ups(4_900)
    hang_ups.tick(now_ms, has_backlog=has_backlog)
    assert bool(hang_ups.until_ms) is is_kept
