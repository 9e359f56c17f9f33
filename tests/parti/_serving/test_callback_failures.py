"""Callbacks that fail for every partition are logged once per cause, and always counted."""

import random

import pytest

from parti import Worker, WorkerCounts
from parti import _limits as limits
from parti._runtime import failure_logs
from parti._serving.callback_failures import CallbackFailures
from tests.parti.recording import echo
from tests.support.seeds import chosen_seeds
from tests.support.waiting import until


def here(error):
    raise error


def there(error):
    raise error


@pytest.mark.seeded
@pytest.mark.parametrize("seed", chosen_seeds(3, new=100))
def test_a_cause_is_logged_once_per_interval(seed, caplog, monkeypatch):
    rng, counts, now_s = random.Random(seed), WorkerCounts(), 1.0
    monkeypatch.setattr(failure_logs.time, "monotonic", lambda: now_s)
    failures = CallbackFailures(counts)
    for _ in range(2):
        seen = set()
        for _ in range(40):
            choices = ["on_assigned", "prepare"], [here, there], [OSError, ValueError], "ab"
            cause = callback, place, kind, text = tuple(map(rng.choice, choices))
            caplog.clear()
            with pytest.raises(kind) as caught:
                place(kind(text))
            failures.add(callback, f"partition {rng.randrange(64)}", caught.value)
            expected = [] if cause in seen else [(cause[:3] not in seen, True)]
            logged = [(bool(x.exc_info), x.message.endswith(text)) for x in caplog.records]
            assert logged == expected
            seen |= {cause, cause[:3]}
        now_s += limits.CALLBACK_LOG_EVERY_MS / 1000
    assert counts.callback_failures == 80


async def test_a_worker_logs_one_traceback_for_all_partitions(sidecar, caplog):
    async def on_assigned(partition, epoch):
        raise ValueError("the wrong database")

    async with Worker(echo, sidecar.address, on_assigned=on_assigned) as worker:
        await until(lambda: worker.counts.callback_failures >= sidecar.partitions)
    (record,) = [one for one in caplog.records if "on_assigned failed" in one.message]
    assert record.exc_info
    assert "the wrong database" in record.message
