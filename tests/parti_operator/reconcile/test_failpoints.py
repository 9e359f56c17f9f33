"""A failpoint crashes the process exactly at the configured action."""

import pytest

from parti_operator.reconcile.failpoints import FailpointError, Failpoints


def _passed(text: str, *moments: str) -> list[int]:
    """Pass through the `moments` and return the indexes at which the failpoint fired."""
    crashes: list[int] = []
    at = 0
    failpoints = Failpoints(text, lambda: crashes.append(at))
    for at, moment in enumerate(moments):  # noqa: B007 - read when it crashes
        which, _, action = moment.partition(":")
        getattr(failpoints, which)(action)
    return crashes


def test_no_failpoint_never_crashes() -> None:
    assert _passed("", "before:SetIntent", "after:SetIntent") == []


def test_before_and_after_differ() -> None:
    moments = ("before:SetIntent", "after:SetIntent")
    assert _passed("before:SetIntent", *moments) == [0]
    assert _passed("after:SetIntent", *moments) == [1]


def test_the_number_counts_that_action_only() -> None:
    moments = ("before:SetIntent", "before:EvictPod", "before:SetIntent", "before:SetIntent")
    assert _passed("before:SetIntent#2", *moments) == [2]


@pytest.mark.parametrize("text", ["SetIntent", "during:SetIntent", "before:SetIntent#0", "before:"])
def test_a_malformed_failpoint_is_rejected(text: str) -> None:
    with pytest.raises(FailpointError):
        Failpoints(text)
