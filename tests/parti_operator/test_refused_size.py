"""A volume size that Kubernetes refuses stays out of the status, so that it can be reverted."""

import asyncio

import pytest

from parti_operator.kube.api import CLAIM, KubeError
from tests.parti_operator.rig import Rig


@pytest.mark.slow
def test_the_status_keeps_the_size_of_the_claims_and_a_revert_ends_the_refusal() -> None:
    rig = Rig()

    def refuse(call) -> None:
        if (call.verb, call.kind) == ("merge", CLAIM):
            raise KubeError(403, "Forbidden", "the storage class cannot grow volumes")

    async def script() -> None:
        await rig.operator()
        rig.create()
        await rig.until(lambda: rig.is_settled(3), "settled")
        rig.kube.rules.append(refuse)
        rig.change(storage={"size": "100Gi"})
        await asyncio.sleep(20)
        assert (rig.status()["phase"], rig.status()["storageSize"]) == ("Degraded", "1Gi")
        rig.change(storage={"size": "1Gi"})
        await rig.until(lambda: rig.status()["phase"] == "Ready", "ready")

    rig.play(script)
