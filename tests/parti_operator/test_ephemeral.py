"""Clusters with ephemeral storage, whose state is deleted with their pods."""

import asyncio

import pytest

from parti_operator.kube.api import POD
from tests.parti_operator.rig import Rig


@pytest.mark.slow_cases
@pytest.mark.parametrize("replicas", [1, 2])
def test_the_only_voter_is_not_rolled_while_the_state_would_go_with_its_pod(replicas: int) -> None:
    rig = Rig()

    def pods() -> set[str]:
        return {pod["metadata"]["uid"] for pod in rig.kube.all(POD)}

    async def main() -> None:
        run = await rig.operator()
        rig.create(replicas=replicas, storage={"ephemeral": True})
        await rig.until(lambda: rig.is_settled(replicas), "ready")
        before = pods()
        rig.change(template={"spec": {"containers": [{"name": "app", "image": "app:2"}]}})
        await asyncio.sleep(120)
        assert rig.raft().leader
        assert "3 voters" in rig.status()["roll"]["reason"]
        rig.change(replicas=3)
        await rig.until(lambda: not before & pods() and rig.is_settled(3), "rolled")
        await run.end()

    rig.play(main)
