"""The regular collection: when it runs, and which processes get it."""

import asyncio
import gc
import json
import os
import subprocess
import sys
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

import parti
from parti.entities._runtime import worker
from parti.entities.testing import MemoryStore
from parti_common import garbage
from tests.parti.entities.kinds import Log
from tests.parti_common import heaps
from tests.parti_operator.virtual_time import run_virtual
from tests.support.layout import ROOT


@pytest.mark.parametrize(
    ("is_enabled", "blocks", "pause_s", "generations"),
    [
        (True, garbage.BLOCKS_MAX, 0.001, [2] * 7),
        (True, 1, 0.025, [2, 1, 1, 2, 1, 1, 2]),
        (True, garbage.BLOCKS_MAX + 1, 0.001, ["prompt"] * 7),
        (True, 0, 0.001, ["prompt"] * 7),
        (False, 1, 0.001, []),
    ],
)
def test_a_long_pause_delays_full_collections_and_a_large_or_unknown_heap_gets_none(
    monkeypatch, is_enabled, blocks, pause_s, generations
):
    monkeypatch.setattr(garbage, "sys", SimpleNamespace(getallocatedblocks=lambda: blocks))
    seen = []
    collector = SimpleNamespace(
        isenabled=lambda: is_enabled, collect=lambda generation=2: seen.append(generation)
    )
    monkeypatch.setattr(garbage, "gc", collector)
    monkeypatch.setattr(garbage, "_prompt_collection", lambda: seen.append("prompt"))
    monkeypatch.setattr(garbage, "time", SimpleNamespace(thread_time=lambda: len(seen) * pause_s))

    async def run():
        garbage.collect_regularly()
        await asyncio.sleep(75)

    run_virtual(run())
    assert seen == generations


def churn(heap, age, collection="regular"):
    environment = os.environ | {"PYTHONMALLOC": "malloc" if heap == "unknown" else "pymalloc"}
    command = [sys.executable, "-m", heaps.__name__, heap, age, collection]
    return json.loads(subprocess.check_output(command, cwd=ROOT, env=environment))


@pytest.mark.slow
@pytest.mark.parametrize("heap", ["small", "large", "unknown"])
def test_young_cycles_are_freed_at_once_in_any_heap(heap):
    found = churn(heap, "young")
    assert found["dead_ticks"] <= 1
    assert found["full"] == 0 or heap == "small"
    assert found["threshold"] == heaps.RAISED_THRESHOLD
    assert found["first_threshold"] == garbage.PYTHONS_THRESHOLD


@pytest.mark.slow
@pytest.mark.parametrize("heap", ["small", "large", "unknown"])
def test_old_cycles_stay_bounded_and_only_a_small_heap_gets_many_full_collections(heap):
    found = churn(heap, "old")
    assert found["dead_ticks"] < heaps.TICKS / 4
    assert found["full"] <= 3 or heap == "small"
    if heap == "large":
        assert 5 * found["full"] <= churn(heap, "old", "default")["full"]


@pytest.mark.parametrize(("before", "meanwhile"), [(0, None), (123_456, None), (50_000, 123_456)])
def test_a_prompted_collection_keeps_the_programs_thresholds(before, meanwhile):
    def note(phase, _details):
        phases.append(phase)
        if meanwhile:
            gc.set_threshold(meanwhile)

    phases, usual = [], gc.get_threshold()
    gc.set_threshold(before)
    gc.collect(0)
    gc.callbacks.append(note)
    try:
        garbage._prompt_collection()
        assert gc.get_threshold() == (meanwhile or before, *usual[1:])
    finally:
        gc.callbacks.remove(note)
        gc.set_threshold(*usual)
    assert phases == (["start", "stop"] if before else [])


@pytest.mark.parametrize(
    ("threshold", "is_raised", "is_collected"),
    [(None, True, True), (10_000, False, True), (0, False, False), (100_000, False, False)],
)
async def test_a_worker_keeps_a_collector_that_its_program_has_tuned(
    monkeypatch, threshold, is_raised, is_collected
):
    threshold = garbage.PYTHONS_THRESHOLD if threshold is None else threshold
    monkeypatch.setattr(gc, "get_threshold", lambda: (threshold, 10, 10))
    monkeypatch.setattr(gc, "set_threshold", Mock())
    monkeypatch.setattr(worker, "collect_regularly", Mock())
    monkeypatch.setattr(parti.Worker, "_run_until_signal", AsyncMock())
    await parti.EntityWorker(Log, store=MemoryStore(), address="127.0.0.1:1")._run_until_signal()
    assert (gc.set_threshold.called, worker.collect_regularly.called) == (is_raised, is_collected)
