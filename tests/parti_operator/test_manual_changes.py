"""A cluster survives manual scaling to zero, and recreation with fewer replicas."""

import asyncio

import pytest

from parti_operator.kube.api import CLAIM, PARTI_CLUSTER, STATEFUL_SET
from tests.parti_operator.rig import Rig


@pytest.mark.slow_cases
@pytest.mark.parametrize("paused", [True, False])
def test_a_cluster_scaled_to_nothing_by_hand_comes_back_with_its_disks(*, paused: bool) -> None:
    """This happens while the operator is paused or down, for maintenance or to save money."""
    rig = Rig()

    async def main() -> None:
        run = await rig.operator()
        rig.create()
        await rig.until(lambda: rig.is_settled(3), "ready")
        if paused:
            rig.change(paused=True)
            await rig.until(lambda: rig.status()["phase"] == "Paused", "paused")
        else:
            await run.end()
        rig.kube.edit(STATEFUL_SET, "shop", "orders", {"spec": {"replicas": 0}})
        await asyncio.sleep(60)
        assert not rig.pods()
        assert len(list(rig.kube.all(CLAIM))) == 3
        if paused:
            rig.change(paused=False)
        else:
            run = await rig.operator()
        await rig.until(lambda: rig.is_settled(3), "ready again")
        assert rig.sidecars.bootstraps == ["shop/orders"]
        await run.end()

    rig.play(main)


@pytest.mark.slow
def test_unused_retained_disks_are_checked_before_a_bootstrap() -> None:
    """Otherwise two histories of the cluster would meet as soon as it scales up."""
    rig = Rig()

    async def main() -> None:
        run = await rig.operator()
        rig.create(replicas=5)
        await rig.until(lambda: rig.is_settled(5), "ready")
        rig.kube.remove(PARTI_CLUSTER, "shop", "orders")
        await rig.until(lambda: not rig.pods(), "gone")
        for ordinal in range(3):
            rig.kube.remove(CLAIM, "shop", f"parti-data-orders-{ordinal}")
        rig.create(replicas=3)
        await asyncio.sleep(600)
        assert rig.sidecars.bootstraps == ["shop/orders"]
        assert rig.status()["phase"] != "Ready"
        assert len(rig.pods()) == 5, "only pods can tell what is on the disks"
        await run.end()

    rig.play(main)
