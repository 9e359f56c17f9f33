"""Failing reminders and tells are listed first, and stay reported after a move or a restart."""

import asyncio
from unittest.mock import patch

import pytest

import parti
from parti._serving.outbox import Outbox
from parti.entities import _limits as limits
from parti.entities._runtime.maintenance import inspection
from parti_common.formats.entity_calls import status_in
from tests.parti.entities.databases import on_both
from tests.parti.entities.tells.post import FAULTS, Post, numbered, reported
from tests.parti_host.inspection_helpers import rows, run
from tests.support.waiting import until


async def fail_thrice(box, *keys):
    FAULTS["0"] = OSError("down")
    for key in keys:
        await box.entity(Post, "a").send(key, "0", "1")
    for span_s in (0, 1, 2):
        await box.advance(span_s)


@pytest.mark.slow_cases
@on_both
@pytest.mark.parametrize("page_rows", [100, 2])
async def test_a_new_owner_reports_what_keeps_failing(box, monkeypatch, page_rows):
    monkeypatch.setattr(limits, "SURVEY_ROWS_MAX", page_rows)
    FAULTS.update(paused=parti.RetryAfter(0.5), once=OSError())
    for key in "pqrstu":  # their next attempts come first, at the same time
        await box.entity(Post, key).plan("paused")
    await fail_thrice(box, "b", "c")
    await box.entity(Post, "d").plan("once")
    await box.advance()
    for change in (box.advance, box.restart, lambda: box.move("b")):
        await change()
        await box.entity(Post, "b").read()
        await box.advance()
        assert reported(box).due_failing == {"Post": 2}
    FAULTS.clear()
    await box.advance(4)
    assert reported(box).due_failing == {"Post": 0}


async def test_a_new_owner_reports_it_without_waiting_for_its_next_report(box, monkeypatch):
    await fail_thrice(box, "b")
    monkeypatch.setattr(limits, "SURVEY_EVERY_S", 0.01)
    monkeypatch.setattr(limits, "TIDY_EVERY_S", 3_600)
    await box.restart()
    reports = []
    with patch.object(Outbox, "report", reports.append):  # its caller is never compiled
        await box.move("b")
        await until(lambda: any(report.due_failing["Post"] for report in reports))


async def test_an_overdue_one_is_reported_while_its_attempt_runs(box, store):
    await fail_thrice(box, "b")
    gate = store.hold_call("load")
    await box.restart(after=3_600)
    await gate.reached.wait()
    assert reported(box).due_failing == {"Post": 1}
    gate.open.set()


async def test_one_that_succeeds_during_the_search_is_not_reported(box, store, monkeypatch):
    await fail_thrice(box, "b")
    monkeypatch.setattr(limits, "SURVEY_EVERY_S", 3_600)
    await box.restart()
    await box.worker._calls.scheduler.settle()
    gate = store.hold_answer("due")
    searching = asyncio.ensure_future(box.worker._survey.renew())
    await gate.reached.wait()
    FAULTS.clear()
    box._now_s += 4
    await box.worker._calls.scheduler.settle()
    gate.open.set()
    await searching
    assert reported(box).due_failing == {"Post": 0}


@pytest.mark.slow_cases
@on_both
@pytest.mark.parametrize("page_rows", [100, 1])
async def test_a_listing_has_failures_before_pauses(box, monkeypatch, page_rows):
    monkeypatch.setattr(inspection, "PAGE_ROWS", page_rows)
    monkeypatch.setattr(limits, "LISTING_ROWS_MAX", 2 * page_rows)
    FAULTS.update({"0": OSError("down"), "p": parti.RetryAfter(60)})
    await box.entity(Post, "s").send("a", "p", "q")
    await box.entity(Post, "b").plan("healthy", every=60)
    await box.entity(Post, "s").send("c", *numbered(7))
    await box.entity(Post, "d").plan("0")
    await box.advance()
    found = await rows(box, "reminders", "Post", "--failing")
    assert [(x["key"], x["status"], x["sender"], x["waiting"]) for x in found] == [
        ("c", "failing", ["Post", "s"], 6),
        ("d", "failing", None, 0),
        ("a", "paused", ["Post", "s"], 1),
    ]
    assert found[0]["at_ms"] - found[0]["since_ms"] == 1_000
    assert "Post s" in (await run(box, "reminders", "Post", "c")).stdout
    for row in await rows(box, "reminders", "Post"):  # as a worker of the last release lists it
        assert row.pop("status") == status_in(row)


def caused(error, cause):
    error.__cause__ = cause
    return error


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    ("error", "status", "text"),
    [
        (caused(parti.RetryAfter(5), OSError("x")), "paused", "5 s, caused by OSError: x"),
        (caused(parti.RetryAfter(5), None), "paused", "5 s"),
        (parti.RetryAfter(1e99), "paused", "3.1536e+07 s"),
        (type("RetryAfter", (Exception,), {})("flood control"), "failing", "flood control"),
    ],
)
async def test_a_pause_shows_its_cause(box, error, status, text):
    FAULTS["x"] = error
    await box.entity(Post, "a").plan("x")
    await box.advance()
    (row,) = await rows(box, "reminders", "Post")
    assert (row["status"], row["error"]) == (status, f"RetryAfter: {text}")
