"""One command runs or cancels the failing reminders and tells of a kind."""

import asyncio
import json
import re
from itertools import combinations

import pytest

import parti
from parti.entities import _limits as limits
from parti.entities.testing import Sandbox
from parti_cli.entities import bulk
from tests.manual.pages import DOCS, written
from tests.parti.entities.databases import on_both
from tests.parti.entities.tells.post import ATTEMPTS, FAULTS, Post, stored
from tests.parti_host.inspection_helpers import run
from tests.support.waiting import until

KEYS = "bcdef"


class Office(Post, name="Post"):
    async def plan_audit(self, name: str) -> None:
        self.remind(Office.audit, after=0, name=name)

    async def audit(self) -> None:
        await self.receive("audit")


@pytest.fixture
async def box(store, monkeypatch):
    """Each key has the tells 0, 1 and 2 of two senders. `b` also has a pause and a reminder."""
    monkeypatch.setenv("PARTI_ENTITY_REPAIRS", "true")
    async with Sandbox(Office, store=store, partitions=2) as sandbox:
        FAULTS.update(s0=OSError(), t0=OSError(), audit=OSError(), pause=parti.RetryAfter(99))
        for key in KEYS:
            for sender in "st":
                await sandbox.entity(Post, sender).send(key, *(sender + x for x in "012"))
        await sandbox.entity(Post, "u").send("b", "pause")
        await sandbox.entity(Office, "b").plan_audit("yearly")
        await sandbox.advance()
        yield sandbox


async def repair(box, *arguments):
    result = await run(box, *arguments, "-o", "json")
    assert result.exit_code == 0, result.output
    await box.advance()
    return json.loads(result.stdout)


async def received(box, key):
    """Return an entity's letters by their first character, and otherwise in their order."""
    return sorted(await box.entity(Post, key).read(), key=lambda letter: letter[0])


@pytest.mark.slow_cases
@on_both
@pytest.mark.parametrize("how", ["at once", "in parts", "after a split"])
async def test_all_failing_ones_run_once_and_in_order(box, store, monkeypatch, how):
    if how == "in parts":
        monkeypatch.setattr(bulk, "PART_ROWS", 1)
        monkeypatch.setattr(bulk, "BATCH_ROWS_MAX", 1)
    if how == "after a split":
        await box.sidecar.split(8)
    FAULTS.clear()
    result = await repair(box, "run-failing", "Post")
    methods = {"audit": 1, "receive": 10}
    assert result == {"selected": 11, "waiting": 20, "changed": 11, "methods": methods}
    letters = ["s0", "s1", "s2", "t0", "t1", "t2"]
    assert [await received(box, key) for key in KEYS] == [["audit", *letters], *[letters] * 4]
    assert len(await stored(store)) == 1
    assert (await repair(box, "run-failing", "Post", "--paused"))["changed"] == 1
    assert await stored(store) == []


@pytest.mark.slow_cases
@pytest.mark.parametrize("command", ["run-failing", "cancel-failing"])
@pytest.mark.parametrize(
    ("options", "count"),
    [
        (["c"], 2),
        (["b", "--paused"], 4),
        (["--method", "audit"], 1),
        (["b", "--method", "Post.receive"], 2),
        (["--method", "typo"], 0),
        (["absent"], 0),
    ],
)
async def test_a_dry_run_counts_what_the_command_changes(box, store, command, options, count):
    FAULTS.clear()
    before = await stored(store)
    planned = await repair(box, command, "Post", *options, "--dry-run")
    assert (planned["selected"], planned["changed"], await stored(store)) == (count, 0, before)
    assert await repair(box, command, "Post", *options) == planned | {"changed": count}
    assert len(before) - len(await stored(store)) == count + planned["waiting"]


@pytest.mark.slow_cases
@on_both
async def test_cancelling_spares_the_tells_that_fail_only_afterwards(box, monkeypatch):
    monkeypatch.setattr(bulk, "PART_ROWS", 1)
    FAULTS["s1"] = OSError()
    assert (await repair(box, "cancel-failing", "Post"))["changed"] == 11
    FAULTS.clear()
    await box.advance(1)
    assert [await received(box, key) for key in KEYS] == [["s1", "s2", "t1", "t2"]] * 5


@pytest.mark.slow
async def test_a_row_that_no_longer_fails_is_not_cancelled(box, monkeypatch):
    loop, batches = asyncio.get_running_loop(), bulk._batches

    def after_a_change(buckets):
        FAULTS["s0"] = parti.RetryAfter(99)
        del FAULTS["t0"]
        asyncio.run_coroutine_threadsafe(box.advance(1), loop).result()
        return batches(buckets)

    monkeypatch.setattr(bulk, "_batches", after_a_change)
    result = await repair(box, "cancel-failing", "Post", "--method", "receive")
    assert (result["selected"], result["changed"]) == (10, 0)


@pytest.mark.slow
async def test_a_busy_entity_is_repaired_after_its_turn_and_delays_no_other(box, store, caplog):
    FAULTS.clear()
    idle, busy = next(
        pair for pair in combinations(KEYS, 2) if len({*map(box.sidecar.partition_of, pair)}) == 1
    )
    await box.restart()
    gate = store.hold_call("load")
    turn = asyncio.ensure_future(box.entity(Post, busy).receive("call"))
    await gate.reached.wait()
    repairing = asyncio.ensure_future(repair(box, "cancel-failing", "Post", "--method", "receive"))
    await until(lambda: f"('{idle}', '~~" in caplog.text)
    assert f"('{busy}', '~~" not in caplog.text
    gate.open.set()
    await turn
    assert (await repairing)["changed"] == 10


@pytest.mark.slow
async def test_the_command_says_what_it_has_left_out_and_shows_progress(box, monkeypatch, caplog):
    monkeypatch.setattr("parti_cli.progress.PROGRESS_EVERY_S", 0)
    result = await run(box, "cancel-failing", "Post", "--method", "audit")
    assert result.stdout == "cancelled: 1; tells behind them: 0\n"
    for text in ("1 selected, 1 changed", "10 that need --method receive", "receive --paused"):
        assert text in result.stderr
    assert "('b', 'yearly')" in caplog.text


@pytest.mark.slow_cases
@pytest.mark.parametrize("options", [[""], ["--method", ""]])
async def test_an_empty_selection_does_not_select_all(box, options):
    assert (await run(box, "cancel-failing", "Post", *options)).exit_code == 2


@pytest.mark.slow
async def test_it_needs_repairs_to_be_turned_on(box, monkeypatch):
    monkeypatch.delenv("PARTI_ENTITY_REPAIRS")
    await box.restart()
    assert "turned off" in (await run(box, "cancel-failing", "Post")).stderr


@pytest.mark.slow
async def test_a_method_names_its_only_reminder_or_failing_tell(box, store, monkeypatch):
    monkeypatch.setattr(limits, "CANCELLED_PER_COMMIT", 2)
    ATTEMPTS.clear()
    assert (await run(box, "run-reminder", "Post", "b", "audit")).stdout == "yearly is due now\n"
    await box.advance()
    assert ATTEMPTS == [("audit", 2)]
    assert "has several" in (await run(box, "cancel-reminder", "Post", "c", "receive")).stderr
    del FAULTS["s0"]
    await box.advance(1)
    assert (await run(box, "cancel-reminder", "Post", "c", "receive")).exit_code == 0
    assert (await run(box, "cancel-tells", "Post", "d", "receive")).stdout.endswith(": 3\n")
    await box.advance()
    assert [(await received(box, key))[3:] for key in "cd"] == [["t1", "t2"], []]
    assert not [row for row in await stored(store) if row.key in "cd"]


class Bill(parti.Entity):
    async def open(self) -> None:
        self.tell(Bill.charge, self.key)

    async def charge(self) -> None:
        raise KeyError("currency")


@pytest.mark.slow
async def test_the_commands_of_the_manual_work_as_printed(box):
    await box.restart(Office, Bill)
    page = written(DOCS / "on-call/failing-tells.md")
    for command in re.findall(r"parti entities (\S+ Bill[^`\n]*)", page):
        await box.entity(Bill, "alice").open()
        await box.advance()
        result = await run(box, *command.split())
        assert (result.exit_code, ": 0;" in result.stdout) == (0, False), result.output
        await run(box, "cancel-tells", "Bill", "alice")
    assert command.startswith("cancel-tells")
