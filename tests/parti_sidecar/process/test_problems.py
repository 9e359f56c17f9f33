"""When a member reports that its calls fail."""

import pytest

from parti_shard.messages.recent_calls import RecentCalls
from parti_sidecar.process.problems import CALLS_WINDOW_S, failing_calls


@pytest.mark.parametrize(
    ("calls", "failed", "inconclusive", "said"),
    [
        (0, 0, 0, ""),
        (2, 2, 0, ""),
        (3, 3, 0, "over 1 %"),
        (300, 3, 0, ""),
        (299, 3, 0, "over 1 %"),
        (2, 0, 2, ""),
        (10, 0, 5, ""),
        (10, 1, 5, "most calls"),
    ],
)
def test_calls_fail_above_a_number_and_a_share_until_the_window_has_passed(
    calls, failed, inconclusive, said
) -> None:
    recent = RecentCalls()
    recent.add_answers(calls, 100_000)
    recent.add_failures(failed, [])
    recent.add_inconclusive(inconclusive)
    for after_s in (1, CALLS_WINDOW_S):
        text = failing_calls(recent, 100_000 + after_s * 1000)
        assert (text.startswith(said), bool(text)) == (True, bool(said))
    assert failing_calls(recent, 101_000 + CALLS_WINDOW_S * 1000) == ""
