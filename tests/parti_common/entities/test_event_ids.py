"""A reader that passes its last event id ends up with exactly the chunks of the last run."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from parti_common.entities.event_ids import Event, EventIds

RUNS = st.lists(st.sampled_from([b"a", b"b", b"ab", b""]), min_size=1, max_size=5)


def events_of(chunks: list[bytes], after: str = "") -> list[Event[bytes]]:
    ids = EventIds[bytes](after, subscription=False)
    return [event for chunk in chunks for event in ids.add(chunk, chunk)] + ids.rest()


@pytest.mark.slow
@given(RUNS, RUNS)
def test_a_reader_continues_an_equal_run_and_starts_any_other_over(
    seen: list[bytes], run: list[bytes]
) -> None:
    events = events_of(run, events_of(seen)[-1].id)
    continues = run[: len(seen)] == seen
    assert events == events_of(run)[len(seen) if continues else 0 :]
    assert any(event.first for event in events) != continues


@pytest.mark.parametrize("after", ["x", "-", "0-0", "-1-a", "²-a", "٢-a", "9" * 5_000, "7-a"])
def test_any_other_id_starts_the_reply_over(after: str) -> None:
    assert events_of([b"a", b"b"], after) == events_of([b"a", b"b"])


@pytest.mark.parametrize(
    ("chunk", "revision", "passed"), [(b"a", "1", 0), (b"a", "2", 1), (b"b", "1", 1)]
)
def test_a_subscription_drops_only_the_same_first_chunk_of_the_same_state(
    chunk: bytes, revision: str, passed: int
) -> None:
    (last,) = EventIds[bytes]("", subscription=True).add(b"a", b"a", "1")
    ids = EventIds[bytes](last.id, subscription=True)
    assert len(ids.add(chunk, chunk, revision)) == passed
    assert ids.add(b"a", b"a", "1") == [last]
