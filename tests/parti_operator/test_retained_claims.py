"""Only the operator deletes a member's claim, and only after it has removed the member."""

import asyncio

import pytest

from parti_operator.kube.api import CLAIM, STATEFUL_SET
from tests.parti_operator.backup_helpers import play, pod_uids
from tests.parti_operator.rig import Rig

POLICY = "persistentVolumeClaimRetentionPolicy"


def claims(rig):
    return [claim["metadata"]["uid"] for claim in rig.kube.all(CLAIM)]


def spec_of_pods(rig):
    return rig.kube.find(STATEFUL_SET, "shop", "orders")["spec"]


@pytest.mark.slow_cases
@pytest.mark.parametrize("after_s", [0, 0.3, 1, 30])
def test_a_sleep_during_a_scale_down_keeps_the_members_claims(after_s):
    rig = Rig()

    async def script(_):
        rig.create(replicas=4)
        await rig.until(lambda: rig.is_settled(4), "ready")
        staying = claims(rig)[:3]
        rig.change(replicas=3)
        await rig.until(lambda: spec_of_pods(rig)["replicas"] == 3, "shrunk")
        await asyncio.sleep(after_s)
        rig.change(paused=True)
        rig.kube.edit(STATEFUL_SET, "shop", "orders", {"spec": {"replicas": 0}})
        await rig.until(lambda: not rig.pods(), "asleep")
        await asyncio.sleep(60)
        assert claims(rig)[:3] == staying
        rig.change(paused=False)
        await rig.until(lambda: rig.is_settled(3) and claims(rig) == staying, "awake")

    play(rig, script)


@pytest.mark.slow_cases
@pytest.mark.parametrize(("retention", "left"), [("Delete", 3), ("Retain", 4)])
def test_the_claim_of_a_removed_member_follows_the_spec(retention, left):
    rig = Rig()

    async def script(_):
        rig.create(replicas=4, storage={"retention": {"whenScaled": retention}})
        await rig.until(lambda: rig.is_settled(4), "ready")
        rig.change(replicas=3)
        await rig.until(lambda: rig.is_settled(3), "scaled down")
        await asyncio.sleep(5)
        assert len(claims(rig)) == left

    play(rig, script)


@pytest.mark.slow_cases
@pytest.mark.parametrize("change", [{"paused": True}, {"voters": 2}, {}], ids=str)
def test_a_stateful_set_that_would_delete_claims_is_converted_in_any_state(change):
    rig = Rig()

    async def script(first):
        rig.create()
        await rig.until(lambda: rig.is_settled(3), "ready")
        before = pod_uids(rig)
        await first.end()
        rig.change(**change)
        rig.kube.edit(STATEFUL_SET, "shop", "orders", {"spec": {POLICY: {"whenScaled": "Delete"}}})
        second = await rig.operator()
        await rig.until(lambda: spec_of_pods(rig)[POLICY]["whenScaled"] == "Retain", "converted", 5)
        await asyncio.sleep(30)
        assert pod_uids(rig) == before
        await second.end()

    async def main():
        await script(await rig.operator())

    rig.play(main)
