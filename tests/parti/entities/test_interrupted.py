"""Turns that never finish, because their worker dies or their partition is cut off."""

from __future__ import annotations

from asyncio import all_tasks, current_task, ensure_future, sleep
from types import SimpleNamespace

import pytest

from parti.entities._runtime.code import InterruptedCallError
from parti.entities._runtime.due.status import may_be_fatal, summary
from parti.entities.testing import Sandbox
from parti.testing import FakeSidecar
from tests.parti.entities.kinds import GATES, Log
from tests.parti.entities.tapped import Gate
from tests.parti_host.inspection_helpers import rows
from tests.support.waiting import until


class Report(Log):
    async def order(self, how: str) -> None:
        if how == "tell":
            self.tell(Report.add_slowly, self.key, "g")
        else:
            self.remind(Report.add_slowly, "g", after=0, every=86_400)

    async def order_each(self, gates: list[str]) -> None:
        for gate in gates:
            self.tell(Report.add_slowly, self.key, gate)

    async def cancel_once(self) -> None:
        """Cancel the task of the scheduler's message, as its deadline does."""
        if not GATES["cancelled"].reached.is_set():
            GATES["cancelled"].reached.set()
            next(x for x in all_tasks() if x._fut_waiter is current_task()).cancel()
            await sleep(0)
        await self.add("second")
        GATES["second"].reached.set()

    async def plan(self) -> None:
        self.remind(Report.add, "first", after=10)
        self.remind(Report.cancel_once, after=11)


async def interrupt_turn(box):
    """Wait for the turn to begin, and end it without an outcome, as the death of a worker does."""
    await GATES["g"].reached.wait()
    GATES["g"] = Gate()
    box._now_s += 1
    attaches = box.worker.counts.attaches
    box.sidecar.drop_worker()
    await until(lambda: box.worker.counts.attaches > attaches)
    await box.sidecar.wait_started(60)


async def listed_failure(box):
    """Return the failures that `parti entities reminders` lists, and whether it names a crash."""
    [row] = await rows(box, "reminders", "Report")
    return row["failures"], "killing its worker" in (row["error"] or "")


@pytest.mark.slow_cases
@pytest.mark.parametrize("how", ["tell", "reminder"])
async def test_work_that_keeps_killing_its_worker_backs_off_and_is_not_lost(how, caplog):
    GATES.clear()
    async with Sandbox(Report, partitions=1) as box:
        await box.entity(Report, "a").order(how)
        for _ in range(2):
            await GATES["g"].reached.wait()
            assert await listed_failure(box) == (0, False)  # an attempt that runs is no failure
            await interrupt_turn(box)
        await interrupt_turn(box)
        assert await listed_failure(box) == (0, False)  # two moves leave the same count
        for quiet_s, until_retry_s in ((13, 17), (57, 63)):
            await box.advance(quiet_s)
            assert not GATES["g"].reached.is_set()
            box._now_s += until_retry_s
            box.worker._calls.scheduler.rescan()
            await interrupt_turn(box)
        assert "Report.add_slowly of 'a' did not finish in 2 attempts" in caplog.text
        assert await listed_failure(box) == (3, True)
        GATES["g"].open.set()
        await box.advance(480)
        assert await box.entity(Report, "a").read() == ["g"]


async def test_only_a_retry_after_two_unfinished_attempts_is_reported(monkeypatch):
    reports, take = [], FakeSidecar.worker_said

    def record(self, worker, frame):
        if frame.HasField("retrying"):
            reports.append(list(frame.retrying.partitions))
        take(self, worker, frame)

    monkeypatch.setattr(FakeSidecar, "worker_said", record)
    GATES.clear()
    async with Sandbox(Report, partitions=1) as box:
        await box.entity(Report, "a").order("tell")
        for _ in range(3):
            await interrupt_turn(box)
        assert reports == []
        box._now_s += 30
        box.worker._calls.scheduler.rescan()
        await GATES["g"].reached.wait()
        await until(lambda: reports == [[0]])
        GATES["g"].open.set()
        await until(lambda: reports == [[0], []])


@pytest.mark.parametrize(
    ("error", "failures", "expected"),
    [(InterruptedCallError, 2, True), (InterruptedCallError, 1, False), (ValueError, 2, False)],
)
def test_only_repeated_interruptions_make_a_failed_row_suspect(error, failures, expected):
    plan = SimpleNamespace(attempts=0, failures=failures, error=summary(error("lost")))
    assert may_be_fatal(plan) is expected


async def test_a_tell_that_waited_through_two_moves_is_listed_without_failures():
    GATES.clear()
    async with Sandbox(Report, partitions=1) as box:
        await box.entity(Report, "a").order_each(["first", "second", "last"])
        for gate in ("first", "second"):
            await GATES[gate].reached.wait()
            box._now_s += 1
            moved = ensure_future(box.sidecar.move(0))
            await until(lambda: 0 not in box.worker.partitions)
            GATES[gate].open.set()
            await moved
        await GATES["last"].reached.wait()
        listed = await listed_failure(box)
        GATES["last"].open.set()
        assert listed == (0, False)


@pytest.mark.parametrize("how", ["call", "tell"])
async def test_a_turn_that_is_cut_off_is_logged(how, caplog):
    GATES.clear()
    async with Sandbox(Report, partitions=1) as box:
        report = box.entity(Report, "a")
        call = ensure_future(report.add_slowly("g") if how == "call" else report.order(how))
        await GATES["g"].reached.wait()
        box.sidecar.cut_off(0)
        await until(lambda: "Report.add_slowly of 'a' was cut off" in caplog.text)
        assert "handover_ms" in caplog.text
        call.cancel()


async def test_a_cancelled_reminder_does_not_lose_the_unsaved_turn_before_it(store):
    GATES.clear()
    async with Sandbox(Report, store=store, partitions=1, awake_max=0) as box:
        await box.entity(Report, "a").plan()
        commit = store.hold_call("commit")  # so that both reminders share the next commit
        other = ensure_future(box.entity(Report, "b").add())
        await commit.reached.wait()
        box._now_s += 11
        box.worker._calls.scheduler.rescan()
        await GATES["second"].reached.wait()
        commit.open.set()
        await other
        await box.advance()
        assert await box.entity(Report, "a").read() == ["first", "second"]
        await until(lambda: box.worker.entity_counts.awake == 0)
