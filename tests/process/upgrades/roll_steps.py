"""Replace the members of a running cluster, and wait for conditions."""

import asyncio

from tests.support.clusters import wait_settled
from tests.support.waiting import eventually

WAIT_S = 120.0


def replace(cluster, name, programs, worker):
    """Restart a member's sidecar and worker as another version."""
    cluster._sidecar_command = programs.sidecar
    with cluster._changing() as state:
        state.worker_command = worker
    cluster.restart(name, timeout_s=WAIT_S)
    assert not cluster.workers_ended(timeout_s=WAIT_S)
    wait_settled(cluster, timeout_s=WAIT_S)
    assert cluster.status(name, WAIT_S).version == programs.version


async def until(condition) -> None:
    await eventually(lambda: asyncio.to_thread(condition), "a step of the roll", WAIT_S)
