"""A blocked sender shows in listings and metrics, and a backlog of any size can be cancelled."""

from __future__ import annotations

import pytest

import parti
from parti.entities import _limits as limits
from parti_cli.commands import entities as commands
from tests.parti.entities.databases import on_both
from tests.parti.entities.tells.post import FAULTS, Post, numbered, reported, stored
from tests.parti_host.inspection_helpers import rows, run


@pytest.fixture
async def names(box, store):
    """Block the tells 0 to 9 from `a` to `b`, and x to z from `c`; return the first names."""
    FAULTS["0"] = FAULTS["x"] = parti.RetryAfter(10_000)
    await box.entity(Post, "a").send("b", *numbered(10))
    await box.entity(Post, "c").send("b", *"xyz")
    await box.advance()
    by_letter = {row["args"][0]: row["name"] for row in await listed(box)}
    return [by_letter[letter] for letter in numbered(10)]


async def listed(box):
    return await rows(box, "reminders", "Post")


def blocked(box):
    meter = reported(box)
    return meter.blocked_senders, meter.counts["blocked_seconds"]


async def test_the_age_of_a_backlog_grows_while_its_first_tell_changes(box):
    letters = numbered(9)
    FAULTS.update(dict.fromkeys(letters, parti.RetryAfter(600)))
    await box.entity(Post, "a").send("b", *letters)
    await box.advance()
    for letter in letters[:7]:
        del FAULTS[letter]
        await box.advance(600)
    await box.advance(30)
    assert blocked(box) == ({"Post": 1}, 4_230)


async def test_a_long_pause_counts_only_from_the_first_tell_behind_it(box):
    FAULTS["0"] = parti.RetryAfter(100_000)
    await box.entity(Post, "a").send("b", "0")
    await box.advance()
    await box.advance(50_000)
    assert (blocked(box), reported(box).counts["due_late_seconds"]) == (({"Post": 0}, 0), 0)
    await box.entity(Post, "a").send("b", "1")
    await box.advance()
    await box.advance(60)
    assert blocked(box) == ({"Post": 1}, 60)


async def test_a_listing_shows_blocked_tells_with_the_time_of_their_sending(box, names):
    first, *later = (row for row in await listed(box) if row["name"] in names)
    assert (first["blocked"], first["error"]) == (False, "RetryAfter: 10000 s")
    assert {(x["blocked"], x["at_ms"]) for x in later} == {(True, first["at_ms"] - 10_000_000)}
    assert (first["status"], first["sender"], first["waiting"]) == ("paused", ["Post", "a"], 9)
    assert (await run(box, "reminders", "Post")).stdout.count("blocked") == 11


@pytest.mark.slow_cases
@on_both
@pytest.mark.usefixtures("names")
async def test_the_metrics_count_blocked_senders_also_after_a_move(box, monkeypatch):
    monkeypatch.setattr(limits, "BATCH_ITEMS_MAX", 1)  # so that each sequence has its own page
    await box.advance(4_000)
    await box.move("b")
    await box.entity(Post, "b").read()
    await box.advance()
    assert blocked(box) == ({"Post": 2}, 4_000)
    FAULTS.clear()
    await box.advance(6_000)
    await box.advance(30)
    assert blocked(box) == ({"Post": 0}, 0)


async def test_a_cancelled_tell_keeps_its_place_until_the_earlier_ones_have_run(box, names):
    await run(box, "cancel-reminder", "Post", "b", names[-1])
    await run(box, "run-reminder", "Post", "b", names[5])
    await box.entity(Post, "a").send("b", "new")
    await box.advance()
    assert await box.entity(Post, "b").read() == []
    await run(box, "cancel-reminder", "Post", "b", names[0])
    await box.advance()
    assert await box.entity(Post, "b").read() == [*numbered(9)[1:], "new"]


@pytest.mark.slow_cases
@on_both
@pytest.mark.parametrize("batch", [2, 5, 100])
async def test_a_backlog_is_cancelled_in_batches(box, store, names, monkeypatch, batch):
    monkeypatch.setattr(limits, "CANCELLED_PER_COMMIT", batch)
    FAULTS["later"] = parti.RetryAfter(10_000)
    await box.entity(Post, "b").plan("later")
    assert (await run(box, "cancel-tells", "Post", "b", names[3])).stdout.endswith(": 10\n")
    assert sorted(row["args"][0] for row in await listed(box)) == ["later", *"xyz"]
    assert (await run(box, "cancel-tells", "Post", "b")).stdout.endswith(": 3\n")
    await box.advance(100)
    assert [row.name for row in await stored(store)] == ["receive"]
    assert await box.entity(Post, "b").read() == []


async def test_after_an_interrupted_cancellation_the_rest_runs_in_order(box, names, monkeypatch):
    monkeypatch.setattr(limits, "CANCELLED_PER_COMMIT", 4)
    repair = commands._repair
    monkeypatch.setattr(commands, "_repair", lambda *given: repair(*given) | {"more": False})
    await run(box, "cancel-tells", "Post", "b", names[0])
    await box.entity(Post, "a").send("b", "10")
    await box.advance(59)
    assert await box.entity(Post, "b").read() == []
    await box.advance(1)
    assert await box.entity(Post, "b").read() == numbered(11)[4:]


@pytest.mark.usefixtures("names")
@pytest.mark.parametrize(
    ("name", "why"), [("", "is empty"), ("other", "is not a tell"), ("receive", "has several")]
)
async def test_a_name_that_is_no_tell_cancels_nothing(box, store, name, why):
    assert why in (await run(box, "cancel-tells", "Post", "b", name)).stderr
    assert len(await stored(store)) == 13


@pytest.mark.usefixtures("names")
@pytest.mark.parametrize("has_state", [False, True])
async def test_the_command_erases_an_entity_with_any_backlog(box, store, monkeypatch, has_state):
    monkeypatch.setattr(limits, "ERASED_DUE_MAX", 3)
    monkeypatch.setattr(limits, "CANCELLED_PER_COMMIT", 3)
    if has_state:
        await box.entity(Post, "b").plan("reminder", every=5)
    assert "erased" in (await run(box, "delete", "Post", "b", "--erase")).stdout
    assert (await box.entity(Post, "b").read(), await stored(store)) == ([], [])
