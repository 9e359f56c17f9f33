"""Which replies show a counter."""

import pytest

from parti_cli.check_worker.checks.counters import _increases
from parti_cli.check_worker.verdicts import NotApplicableError


@pytest.mark.parametrize(
    ("replies", "increases"),
    [
        (b"9|10|12", [1, 2]),
        (b"1|0|-1", [-1, -1]),
        (b"0.25|0.5|1", [0.25, 0.5]),
        (b'{"user-7": 5, "v": 1}|{"user-7": 10, "v": 1}', [5]),
        (b"%d|%d" % (2**62, 2**62 + 1), [1]),
    ],
)
def test_the_only_number_that_changes_is_the_counter(replies, increases):
    assert _increases(replies.split(b"|")) == increases


@pytest.mark.parametrize(
    "replies",
    [b"7|7", b"1 at 10:00|2 at 10:00|3 at 10:01", b"1 by a|2 by b", b"\x01|\x02", b"1|1 2"],
)
def test_any_other_change_skips_the_check(replies):
    with pytest.raises(NotApplicableError):
        _increases(replies.split(b"|"))
