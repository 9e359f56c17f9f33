"""The judge of useful work rejects each kind of bad service."""

import pytest

from tests.overload.judge import ANSWERED, REFUSED, UNKNOWN, Call, assert_unharmed, assert_useful


def calls(key, count, outcome=ANSWERED, took_s=0.1):
    """Return calls that follow each other by 0.1 s, which is also their handler's time."""
    return [Call(key, n / 10, 1.0, 0.1, outcome, n / 10 + took_s) for n in range(count)]


CONTROL = calls("common", 1_000) + calls("rare", 5)


def test_good_service_passes():
    assert_unharmed(CONTROL, CONTROL)
    assert_useful(calls("a", 100) + calls("a", 400, REFUSED), 1, 0, 10)


@pytest.mark.parametrize(
    ("seen", "complaint"),
    [
        (calls("common", 1_000, REFUSED) + calls("rare", 5), "0.5% of other calls"),
        (calls("common", 1_000) + calls("rare", 5, REFUSED), "key rare"),
        (calls("common", 1_000) + calls("rare", 5, took_s=0.3), "key rare: 0.300 s"),
    ],
)
def test_refused_starved_and_delayed_keys_count_as_harmed(seen, complaint):
    with pytest.raises(AssertionError, match=complaint):
        assert_unharmed(seen, CONTROL)


@pytest.mark.parametrize(
    ("seen", "complaint"),
    [
        (calls("a", 500, REFUSED), "use 0%"),
        (calls("a", 100, took_s=1.01), "use 0%"),
        (calls("a", 100) + calls("a", 3, UNKNOWN), "2.9% of the calls end unknown"),
    ],
)
def test_refusals_late_answers_and_unknown_outcomes_are_not_useful_work(seen, complaint):
    with pytest.raises(AssertionError, match=complaint):
        assert_useful(seen, 1, 0, 10)
