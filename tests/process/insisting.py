"""Admin calls with long timeouts and retries, for a busy machine or a cluster without a leader."""

import asyncio
from pathlib import Path
from typing import Any

from parti_cli.connection import AdminConnection
from parti_cli.dev.cluster import DevCluster
from parti_cli.errors import CliError
from parti_proto import admin_pb2
from tests.process.harness import WAIT_S, Harness
from tests.support.waiting import eventually


class PatientCluster(DevCluster):
    def admin(self, name: str, timeout_s: float = WAIT_S) -> AdminConnection:
        return super().admin(name, max(timeout_s, WAIT_S))


class PatientHarness(Harness):
    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        self.cluster = PatientCluster(self.cluster.files.directory)


async def insist(harness: Harness, member: str, method: str, **fields: Any) -> None:
    request = getattr(admin_pb2, f"{method}Request")(**fields)
    refusals: set[str] = set()

    def accepted() -> bool:
        try:
            with harness.cluster.admin(member, WAIT_S) as admin:
                admin.call(getattr(admin.stub, method), request)
        except CliError as error:
            refusals.add(str(error))
            return False
        return True

    try:
        await eventually(lambda: asyncio.to_thread(accepted), f"{method} is accepted", 3 * WAIT_S)
    except AssertionError as error:
        error.add_note("\n".join(refusals))
        raise


async def shorten_cooldown(harness: Harness, member: str) -> None:
    """Shorten the move cooldown, so that a restarted member need not wait 10 s for its share."""
    policy = (await harness.status(member)).policy
    policy.partition_cooldown_ms = 500
    await insist(harness, member, "SetPolicy", policy=policy)
