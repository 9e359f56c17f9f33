"""`parti feeds` beside a running worker."""

import json

import pytest

import parti
from parti.testing import FakeSidecar
from tests.feeds.commands import parti_command
from tests.feeds.memory import Memory, Seen, stored


@pytest.mark.slow
async def test_a_user_finds_a_failing_record_skips_it_and_replays(sidecar: FakeSidecar) -> None:
    source, seen, at = Memory(), Seen(), f"--addr {sidecar.address}"
    source.add("a", 1, 2, 3)
    seen.failing = {"2"}
    async with parti.Worker(seen, sidecar.address, sources=[source]):
        await stored(sidecar, lambda one: one.error and one.lag == 2)
        (row,) = json.loads(await parti_command(f"feeds list -o json {at}"))
        assert (row["feed"], row["lag"], row["stalled"]) == ("log", 2, 1)
        assert "the record at 2 fails" in await parti_command(f"feeds list log {at}")
        await parti_command(f"feeds set-position log --partition 0 --after 2 {at}")
        await seen.wait(2)
        seen.failing.clear()
        await parti_command(f"feeds set-position log --all --to First {at}")
        await seen.wait(5)
    assert seen.texts == ["1", "3", "1", "2", "3"]
    await parti_command(f"feeds forget log --yes {at}")
    assert json.loads(await parti_command(f"feeds list -o json {at}")) == []


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ("--to new", "either --partition or --all"),
        ("--all", "either --to or --after"),
        ("--all --after 3", "belongs to one partition"),
        ("--all --to 1.5.2026", "a time like"),
        ("--all --to 2026-05-01", "2026-05-01T00:00:00Z"),
        ("--all --to '2026-05-01 12:00 utc'", "there is no feed log"),
    ],
)
async def test_set_position_explains_invalid_options(
    sidecar: FakeSidecar, options: str, words: str
) -> None:
    line = f"feeds set-position log {options} --addr {sidecar.address}"
    assert words in await parti_command(line, fails=True)
