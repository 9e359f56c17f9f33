"""Timestamps in the status, and the tracking of progress."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from parti_operator.plan.model.progress import progress
from parti_operator.plan.model.timestamps import as_text, elapsed_ms, read_ms
from tests.parti_operator.plan.observations import NOW_MS, ago


@pytest.mark.slow
@given(st.integers(0, 4_000_000_000))
def test_a_timestamp_round_trips(moment_s: int) -> None:
    assert read_ms(as_text(moment_s * 1_000), 0) == moment_s * 1_000


@pytest.mark.parametrize("text", [None, "", "yesterday", 7, "2026-11-21"])
def test_an_invalid_timestamp_counts_as_now(text: object) -> None:
    assert read_ms(text, NOW_MS) == NOW_MS
    assert elapsed_ms(text, NOW_MS) == 0


def test_a_future_timestamp_has_no_elapsed_time() -> None:
    assert elapsed_ms(as_text(NOW_MS + 60_000), NOW_MS) == 0
    assert elapsed_ms(ago(60_000), NOW_MS) == 60_000


def test_last_progress_advances_only_when_a_tracked_field_changes() -> None:
    before = {"phase": "a", "note": "x", "since": ago(9_000), "lastProgress": ago(5_000)}
    same = progress(before, {"phase": "a", "note": "y"}, ("phase",), NOW_MS)
    assert (same.since, same.last_progress) == (ago(9_000), ago(5_000))
    moved = progress(before, {"phase": "b"}, ("phase",), NOW_MS)
    assert (moved.since, moved.last_progress) == (ago(9_000), ago(0))
    first = progress(None, {"phase": "a"}, ("phase",), NOW_MS)
    assert (first.since, first.last_progress) == (ago(0), ago(0))
