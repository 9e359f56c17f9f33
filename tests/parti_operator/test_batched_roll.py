"""A whole operator replaces pods in batches and is killed in the middle of one."""

import asyncio

import pytest

from parti_operator.kube.api import POD
from tests.parti_operator.rig import Rig

PODS = 12
# With these weights, the first two updated pods have room for a batch's partitions.
HEAVY = {"weights": [{"ordinals": "10-11", "weight": 1000}]}


def uids(rig: Rig) -> set[str]:
    return {pod["metadata"]["uid"] for pod in rig.kube.all(POD)}


@pytest.mark.slow_cases
@pytest.mark.parametrize("moment", ["before:EvictPod#4", "after:EvictPod#4", "after:EvictPod#5"])
def test_no_partition_is_lost_when_the_operator_is_killed_during_a_batch(moment: str) -> None:
    rig = Rig()
    together = 0

    def sees(done: bool) -> bool:  # noqa: FBT001 (passed through)
        nonlocal together
        together = max(together, len((rig.status().get("roll") or {}).get("pods", ())))
        return done

    async def main() -> None:
        first = await rig.operator()
        budget = {"maxUnavailable": 4}
        rig.create(replicas=PODS, partitions=24, disruption=budget, placement=HEAVY)
        await rig.until(lambda: rig.is_settled(PODS), "ready")
        await first.end()
        before = uids(rig)
        doomed = await rig.operator(moment)
        rig.change(template={"spec": {"containers": [{"name": "app", "image": "app:2"}]}})
        await rig.until(lambda: sees(doomed.crashed.is_set()), "crashed")
        await doomed.end()
        await asyncio.sleep(3)
        second = await rig.operator()
        await rig.until(lambda: sees(rig.is_settled(PODS) and not before & uids(rig)), "new")
        await second.end()

    rig.play(main)
    assert together > 1
    assert rig.harness.partitions_lost == 0
