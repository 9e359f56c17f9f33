"""Notes are read incrementally, including open calls and truncated files."""

import os
from pathlib import Path

from tests.process.chaos.notes import NoteReader, NoteWriter, payload_of, read_payload


def test_calls_are_read_once_with_entry_and_exit(tmp_path: Path) -> None:
    writer, reader = NoteWriter(tmp_path, "m1"), NoteReader(tmp_path)
    with writer.inside(5, 9, 1 << 40):
        (inside,) = reader.read()
        assert inside.exit_ns == 0
    with writer.inside(6, 9, 3):
        pass
    (call,) = reader.read()
    assert (call.partition, call.epoch, call.message) == (6, 9, 3)
    assert call.worker == f"m1-{os.getpid()}"
    assert inside.enter_ns < call.enter_ns <= call.exit_ns
    assert reader.read() == []


def test_a_truncated_note_is_ignored(tmp_path: Path) -> None:
    writer, reader = NoteWriter(tmp_path, "m1"), NoteReader(tmp_path)
    with writer.inside(5, 9, 1):
        pass
    (path,) = tmp_path.iterdir()
    whole = path.read_bytes()
    path.write_bytes(whole[:-1])
    (call,) = reader.read()
    assert call.exit_ns == 0


def test_calls_of_all_workers_come_in_the_order_of_entry(tmp_path: Path) -> None:
    writers = [NoteWriter(tmp_path, name) for name in ("m1", "m2")]
    for number in range(10):
        with writers[number % 2].inside(0, 1, number):
            pass
    assert [call.message for call in NoteReader(tmp_path).read()] == list(range(10))


def test_a_payload_survives_a_round_trip() -> None:
    assert read_payload(payload_of(1 << 40, 20)) == (1 << 40, 20)
