"""A crash at each named step keeps acknowledged writes; others are complete or absent.

A killed process does not show what a power cut loses, because the kernel keeps its pages. That
relies on SQLite's FULL mode, verified at open, and on `fdatasync` before each rename.
"""

import os
from pathlib import Path

import pytest

from parti_raft.types import Entry, HardState, LogIndex
from parti_sidecar.storage.base import LogPosition
from parti_sidecar.storage.sqlite import SqliteStorage
from tests.parti_sidecar.storage.children import run_child
from tests.parti_sidecar.storage.crash_scenario import WRITES, scenario
from tests.parti_sidecar.storage.helpers import (
    MEMBER,
    OTHER_MEMBER,
    entries,
    hard,
)

KILLED = 9
Check = tuple[str, HardState, LogPosition, list[Entry], bytes]


def states() -> list[Check]:
    """Return the expected stored state after 0, 1, 2... acknowledged steps."""
    zero, two, at_20 = LogPosition(LogIndex(0), hs(0, 0).term), hs(1, 3), LogIndex(20)
    second = entries(5, 6, 2)
    log = entries(1, 4) + second
    late = entries(7, 8, 2)
    floor_2 = LogPosition(LogIndex(2), hs(1, 0).term)
    floor_20 = LogPosition(at_20, hs(3, 0).term)
    return [
        ("", hs(0, 0), zero, [], b""),
        ("cluster", hs(0, 0), zero, [], b""),
        ("cluster", hs(1, 0), zero, entries(1, 3), b""),
        ("cluster", two, zero, entries(1, 6), b""),
        ("cluster", hs(2, 3), zero, log, b""),
        ("cluster", hs(2, 3), zero, log, b"local"),
        ("cluster", hs(2, 3), floor_2, log[2:], b"local"),
        ("cluster", hs(2, 6), floor_2, log[2:] + late, b"local"),
        ("cluster", hs(3, 20), floor_20, [], b"received"),
        ("cluster", hs(3, 21), floor_20, entries(21, 22, 3), b"received"),
        ("cluster", hs(3, 21), floor_20, entries(21, 22, 3), b"received"),
    ]


def hs(term: int, commit: int) -> HardState:
    found = hard(term, 0, commit).hard_state
    assert found is not None
    return found


def found_in(data_dir: Path) -> Check:
    storage = SqliteStorage(data_dir, OTHER_MEMBER, free_space_floor_bytes=0)
    try:
        stored = storage.load()
        data = storage.read_snapshot().data
        names = sorted(path.name for path in data_dir.iterdir())
        expected = ["lock", "member.db", "member.db-wal", "witness"]
        if stored.snapshot is not None:
            expected.append(stored.snapshot.name)
        assert names == sorted(expected), "nothing unfinished is left behind"
        # After an early crash, the blank directory gets the id of the next process.
        if stored.identity.cluster_id:
            assert stored.identity.member_id == MEMBER
        return (
            stored.identity.cluster_id,
            stored.hard_state,
            stored.floor,
            stored.entries,
            data,
        )
    finally:
        storage.close()


def steps_of_the_scenario(folder: Path) -> list[str]:
    steps: list[str] = []
    scenario(folder / "whole", steps.append, lambda _data: None)
    assert found_in(folder / "whole") == states()[-1]
    return steps


@pytest.mark.slow
def test_a_death_at_any_step_loses_nothing_acknowledged(tmp_path: Path) -> None:
    steps = steps_of_the_scenario(tmp_path)
    expected = states()
    for kill_at, name in enumerate(steps):
        data_dir = tmp_path / f"{kill_at}-{name}"
        count = iter(range(len(steps)))

        def hook(_name: str, count: object = count, kill_at: int = kill_at) -> None:
            if next(count) == kill_at:  # type: ignore[call-overload]
                os._exit(KILLED)

        code, acknowledged = run_child(lambda report: scenario(data_dir, hook, report))  # noqa: B023
        assert code == KILLED, acknowledged
        done = len(acknowledged)
        found = found_in(data_dir)
        assert found in (expected[done], expected[min(done + 1, len(WRITES) + 1)]), (
            f"killed at step {kill_at} ({name}) after {done} acknowledged steps"
        )


def test_the_scenario_passes_every_kind_of_step(tmp_path: Path) -> None:
    assert set(steps_of_the_scenario(tmp_path)) == {
        "begin", "checkpoint", "checkpointed", "commit", "committed", "database-created",
        "database-ready", "member-created", "member-named", "snapshot-named",
        "snapshot-removed", "snapshot-renamed", "snapshot-synced", "snapshot-write",
        "witness-created", "witness-synced", "witness-write", "witness-written",
    }  # fmt: skip


@pytest.mark.slow_cases
@pytest.mark.parametrize("died_at", ["database-created", "database-ready", "witness-created"])
@pytest.mark.parametrize("dies_again_at", ["unfinished-emptied", "unfinished-removed"])
def test_a_creation_that_crashed_twice_starts_over(
    tmp_path: Path, died_at: str, dies_again_at: str
) -> None:
    for at in (died_at, dies_again_at):

        def hook(name: str, at: str = at) -> None:
            if name == at:
                os._exit(KILLED)

        code, text = run_child(lambda report: scenario(tmp_path / "data", hook, report))
        assert code == KILLED, text
    assert found_in(tmp_path / "data") == states()[0]
