"""A settled cluster is rarely polled, even if an older CRD drops fields of its status."""

from __future__ import annotations

import asyncio

import pytest

from parti_operator.plan.planner import IDLE_MS
from parti_operator.plan.settings.spreading import CALM_MS
from parti_operator.reconcile.reconciler import FAST_POLL_WINDOW_MS
from tests.parti_operator.rig import Rig


def crowded_rig():
    """Return a rig that puts no pod on the third node."""
    rig = Rig()
    rig.harness.dead_nodes.add("node-3")
    return rig


@pytest.mark.slow
def test_fields_that_the_crd_drops_cause_no_polling():
    rig, dropped = crowded_rig(), set()
    merge = rig.kube.merge

    async def pruning(kind, namespace, name, patch, **how):
        for field in {"spread", "rolloutsDisabled"} & patch.get("status", {}).keys():
            del patch["status"][field]
            dropped.add(field)
        return await merge(kind, namespace, name, patch, **how)

    async def script():
        rig.kube.merge, rig.rolls_max = pruning, 0
        run = await rig.operator()
        rig.create()
        await rig.until(lambda: rig.is_settled(3), "settled")
        await run.end()
        run = await rig.operator(image="parti-sidecar:next")
        await asyncio.sleep(FAST_POLL_WINDOW_MS / 1000 + 10)
        before = run.queue.stats.runs
        await asyncio.sleep(IDLE_MS / 1000)
        assert run.queue.stats.runs - before == 1

    rig.play(script)
    assert dropped == {"spread", "rolloutsDisabled"}


@pytest.mark.slow
def test_a_voter_is_still_evicted_on_time_with_the_current_crd():
    rig = crowded_rig()

    async def script():
        await rig.operator()
        rig.create()
        await rig.until(lambda: "calmSince" in rig.status().get("spread", {}), "calm")
        await rig.until(lambda: "eviction" in rig.status()["spread"], "due", CALM_MS / 1000 + 6)

    rig.play(script)
