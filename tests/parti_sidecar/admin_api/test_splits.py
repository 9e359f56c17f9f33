"""A split is refused while another is under way or a worker cannot be queried."""

import pytest

from parti_shard.errors import PartiError
from parti_sidecar.admin_api import splits
from tests.parti_shard.state_machine.table_steps import regrant, splitting
from tests.parti_sidecar.driver_harness import drivers
from tests.support.waiting import until


def test_a_second_split_is_refused_with_the_progress_of_the_first() -> None:
    table = splitting()
    regrant(table, 0)
    with pytest.raises(PartiError, match="3 of 4 are still to be divided"):
        splits.check_number(table, 24)
    regrant(table, 1, 2, 3)
    splits.check_number(table, 24)


async def test_a_member_that_does_not_answer_stops_a_split(monkeypatch: pytest.MonkeyPatch) -> None:
    async def silence(*_asked: object) -> None:
        return None

    monkeypatch.setattr(splits, "status_at", silence)
    async with drivers(monkeypatch) as harness:
        run = await harness.found(2)
        await until(lambda: len(run.member.table.sessions) == 2)
        with pytest.raises(PartiError, match="m2 could not be asked"):
            await splits.check_workers(run.driver, run.member)


async def test_a_member_without_a_known_split_aware_worker_stops_a_split(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with drivers(monkeypatch) as harness:
        run = await harness.found()
        await until(lambda: len(run.member.table.sessions) == 1)
        with pytest.raises(PartiError, match="m1 has no worker"):
            await splits.check_workers(run.driver, run.member)
        router, worker = run.member.router, run.driver.new_worker_id()
        router.attach_worker(worker, "old", 1, 1, run.driver.now_ms(), follows_splits=False)
        with pytest.raises(PartiError, match="the worker of m1 does not follow splits"):
            await splits.check_workers(run.driver, run.member)
        router.detach_worker(worker, run.driver.now_ms())
        with pytest.raises(PartiError, match="m1 has no worker"):
            await splits.check_workers(run.driver, run.member)
