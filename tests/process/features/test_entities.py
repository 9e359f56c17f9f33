"""Entities on real clusters: the measurements of `tests.bench.entities` at a small size."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.bench.entities import (
    bulk_repair,
    clean_up,
    faults,
    hosted,
    logs,
    memory,
    reminders,
    speed,
    takeover,
    tells,
)
from tests.support.postgres import Postgres, running_postgres

pytestmark = [pytest.mark.process, pytest.mark.timeout(300)]


@pytest.fixture(scope="module")
def postgres() -> Iterator[Postgres]:
    with running_postgres() as server:
        yield server


async def test_counts_tells_and_logs_are_exact_under_every_fault(postgres: Postgres) -> None:
    await faults.exact_under_faults(postgres, 2_000, in_flight=24)


async def test_reminders_that_fell_due_during_an_outage_run_once(postgres: Postgres) -> None:
    await reminders.late_and_overdue(postgres, 10_000, members=1)


async def test_a_new_worker_loads_what_the_previous_one_saved(postgres: Postgres) -> None:
    await memory.asleep_and_awake(postgres, 500)


async def test_speed_is_compared_on_both_databases(
    postgres: Postgres, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(speed, "IN_FLIGHT", (8,))
    monkeypatch.setattr(speed, "KEYS", 16)
    assert len((await speed.compare(postgres, 0.1, members=1)).splitlines()) == 2


async def test_short_and_long_logs_are_compared_on_both_databases(postgres: Postgres) -> None:
    assert (await logs.short_and_long(postgres, 500, turns=5)).count("CPU ratio") == 2


async def test_the_rates_of_tells_and_ids_are_measured(postgres: Postgres) -> None:
    assert (await tells.rates(postgres, None, 1, 40)).count("a second") == 8


@pytest.mark.parametrize("is_hosted", [False, True])
async def test_one_command_runs_all_failing_tells_once_and_in_order(
    postgres: Postgres, tmp_path: Path, *, is_hosted: bool
) -> None:
    url = postgres.fresh_url() if is_hosted else f"sqlite:///{tmp_path}/entities.db"
    assert len(await bulk_repair.compare(postgres, url, 40, hosted=is_hosted)) == 2


async def test_no_statement_passes_the_rows_that_earlier_batches_have_deleted(
    postgres: Postgres,
) -> None:
    for task, usage in (await clean_up.measure(postgres, 72_000, share=3)).items():
        # One commit takes up to eight batches of an erasure's tells.
        limit = 20_000 if task == "erasure of tells" else 10_000
        assert max(usage.most_read, usage.most_written) < limit, task


@pytest.mark.long
@pytest.mark.external
async def test_the_scaling_of_tells_and_the_hosted_rates_are_measured(postgres: Postgres) -> None:
    assert "20 blocked senders" in await tells.scaling(postgres, 1, 1_000, 20, 20)
    assert (await tells.hosted_rates(postgres, None, 1, 64)).count("a second") == 2


@pytest.mark.long
@pytest.mark.alone
@pytest.mark.external
async def test_a_host_takes_over_the_calls_of_a_crashed_one(postgres: Postgres) -> None:
    await takeover.after_a_crash(postgres, 10_000)


@pytest.mark.long
@pytest.mark.alone
@pytest.mark.external
@pytest.mark.timeout(900)
async def test_hosted_entities_are_exact_under_every_fault(postgres: Postgres) -> None:
    await hosted.exact_under_faults(postgres, 2_000, in_flight=24)
