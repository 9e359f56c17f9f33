"""The demo's checks: its input, the expected counts, the workers' records and the moves."""

from contextlib import closing
from pathlib import Path

import pytest

from examples.demo.events import EVENTS_FILE, Usage, expected_usage, parse, read_lines, write
from examples.demo.generate import EVENTS, generate
from examples.demo.moves import TableWatcher
from examples.demo.recorder import HandlerCall, Recorder, faults, read_calls
from parti import Location, Phase


@pytest.mark.slow
def test_the_file_is_what_the_generator_writes() -> None:
    lines = read_lines(EVENTS_FILE)
    assert lines == [write(event) for event in generate()]
    assert len({parse(line).event_id for line in lines}) == EVENTS


def test_a_line_survives_reading_and_writing() -> None:
    line = "000017 2026-01-01T08:00:00.123Z user-017 GET /items/42 404 1234"
    assert write(parse(line)) == line


def test_expected_usage_counts_requests_bytes_and_errors() -> None:
    lines = [
        "000001 2026-01-01T08:00:00.000Z a GET / 200 10",
        "000002 2026-01-01T08:00:00.001Z b GET / 404 20",
        "000003 2026-01-01T08:00:00.002Z a GET / 399 30",
    ]
    assert expected_usage(lines) == {"a": Usage(2, 40, 0), "b": Usage(1, 20, 1)}


def call(worker: str, epoch: int, enter_ns: int, exit_ns: int, partition: int = 1) -> HandlerCall:
    return HandlerCall(worker, partition, epoch, enter_ns, exit_ns)


def test_consecutive_calls_with_rising_epochs_are_no_fault() -> None:
    assert faults([call("a", 1, 0, 5), call("a", 1, 5, 9), call("b", 2, 9, 12)]) == []


def test_concurrent_calls_in_different_partitions_are_no_fault() -> None:
    assert faults([call("a", 1, 0, 5), call("b", 1, 1, 4, partition=2)]) == []


@pytest.mark.parametrize(
    ("calls", "words"),
    [
        ([call("a", 1, 0, 5), call("b", 2, 4, 8)], "entered before a"),
        ([call("a", 1, 0, 5), call("a", 1, 4, 8)], "entered before a"),
        ([call("a", 1, 0, 5), call("b", 1, 6, 8)], "not above epoch 1"),
        ([call("a", 2, 0, 5), call("b", 1, 6, 8)], "not above epoch 2"),
        ([call("a", 2, 0, 5), call("a", 1, 6, 8)], "went back"),
    ],
)
def test_overlap_and_epochs_that_do_not_rise_are_faults(
    calls: list[HandlerCall], words: str
) -> None:
    (fault,) = faults(calls)
    assert words in fault


def test_a_long_call_overlaps_every_call_that_starts_before_it_ends() -> None:
    calls = [call("a", 1, 0, 100), call("b", 2, 10, 20), call("b", 2, 30, 40)]
    assert len(faults(calls)) == 2


def test_notes_are_read_back(tmp_path: Path) -> None:
    with closing(Recorder(tmp_path / "m1.notes")) as recorder, recorder.inside(3, 7):
        pass
    (read,) = read_calls(tmp_path, {})
    assert (read.worker, read.partition, read.epoch) == ("m1", 3, 7)
    assert read.enter_ns <= read.exit_ns


def test_an_unfinished_call_ends_when_its_worker_was_killed(tmp_path: Path) -> None:
    (tmp_path / "m3.notes").write_text(
        "enter 1 3 7 100\nexit 1 3 7 110\nenter 2 3 7 120\nenter 3 4"
    )
    assert [item.exit_ns for item in read_calls(tmp_path, {"m3": 500})] == [110, 500]
    with pytest.raises(ValueError, match="m3 was not killed"):
        read_calls(tmp_path, {})


def location(owner: int, epoch: int, phase: Phase = Phase.OWNED, partition: int = 0) -> Location:
    return Location(partition, owner, f"m{owner}", epoch, phase, 0, 1)


def test_the_watcher_times_graceful_moves_and_not_takeovers() -> None:
    watcher = TableWatcher()
    watcher.note([location(1, 1), location(1, 1, partition=1)], {1: "m1", 2: "m2"})
    watcher.take_moves()
    watcher.note([location(1, 1, Phase.REVOKING)], {})
    assert not watcher.is_balanced({"m1"}), "a move is going on"
    watcher.note([location(2, 2), location(2, 2, partition=1)], {})
    graceful, takeover = watcher.take_moves()
    assert (graceful.source, graceful.target, graceful.epoch) == ("m1", "m2", 2)
    assert graceful.pause_ms is not None
    assert takeover.pause_ms is None
    assert watcher.take_moves() == []


def test_balanced_means_exactly_these_members_own_equal_shares() -> None:
    watcher = TableWatcher()
    names = {1: "m1", 2: "m2"}
    watcher.note([location(1, 1), location(2, 1, partition=1), location(1, 1, partition=2)], names)
    watcher.partitions = 3
    assert watcher.is_balanced({"m1", "m2"})
    assert not watcher.is_balanced({"m1"})
    assert not watcher.is_balanced({"m1", "m2", "m3"})
    watcher.note([location(0, 1, Phase.FREE, partition=2)], {})
    assert not watcher.is_balanced({"m1", "m2"})
