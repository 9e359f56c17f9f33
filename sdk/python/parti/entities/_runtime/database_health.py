"""Checks that the database answers, and tells the sidecar while it does not.

A worker attaches only after the first successful check, so that a rolling update stops at a wrong
password. A later outage only gets reported: detaching would help no caller, because all workers
share the database.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable

import grpc.aio

from parti._errors import PartiError
from parti._sending.stream import Link
from parti._transport import calls as transport
from parti._transport.connection import Sidecar
from parti.entities import _limits as limits
from parti.entities._runtime.common import Common
from parti.entities._runtime.database_errors import DatabaseUnavailableError
from parti_common.formats.entity_calls import DATABASE_PROBLEM_CHARS_MAX
from parti_common.text.passwords import without_passwords
from parti_common.untraced import untraced
from parti_proto import app_pb2, app_pb2_grpc


class DatabaseHealth:
    """The state of one worker's database. `failing_commit` returns why a commit is retried.

    The database counts as reached only after `first_check` has returned. Its other errors than
    DatabaseUnavailableError end `run`.
    """

    def __init__(
        self,
        common: Common,
        failing_commit: Callable[[], str],
        first_check: Callable[[], Awaitable[None]],
    ) -> None:
        self.problem = ""  # the cause of the last check's failure, without secrets
        self.reached = asyncio.Event()
        self._common = common
        self._failing_commit = failing_commit
        self._first_check = first_check

    async def run(self, address: str, attached_to: Callable[[], str]) -> None:
        """Check and report until cancelled. `attached_to` returns the cluster's id, if known."""
        first_cluster_id = await _cluster_id(address)
        if not first_cluster_id:
            self.reached.set()  # the worker attaches, and so raises the sidecar's refusal
        while True:
            if self.reached.is_set():
                await asyncio.sleep(limits.TIDY_EVERY_S)
            if cluster_id := attached_to() or first_cluster_id:
                before, self.problem = self.problem, await self._check(cluster_id)
                if not self.problem:
                    self.reached.set()
                if before or self.problem:
                    await _report(address, self.problem)
            if not self.reached.is_set():
                await asyncio.sleep(limits.RETAKE_PAUSE_S)

    async def _check(self, cluster_id: str) -> str:
        """Return why the database is unusable, or "". One stale connection is no outage."""
        for _ in range(2):
            try:
                await self._common.ask(self._common.database.identity(cluster_id))
                if not self.reached.is_set():
                    await self._first_check()
            except DatabaseUnavailableError as error:
                problem = str(error)
            else:
                problem = self._failing_commit()  # such as on a full disk, where reads still work
                break
        return " ".join(without_passwords(problem).split())[:DATABASE_PROBLEM_CHARS_MAX]


async def _cluster_id(address: str) -> str:
    """Wait for the sidecar and return its cluster's id, or "" if it refuses permanently."""
    sidecar = Sidecar(address)
    link = Link(sidecar, retry=False)
    try:
        while True:
            try:
                return (await link.wait_ready(limits.TIDY_EVERY_S)).cluster_id
            except PartiError as error:
                if transport.lasting(error):
                    return ""
    finally:
        await link.close()
        await sidecar.close()


async def _report(address: str, problem: str) -> None:
    """Tell the sidecar. A failure is ignored, because reports are repeated."""
    sidecar = Sidecar(address)
    try:
        with contextlib.suppress(grpc.aio.AioRpcError):
            request = app_pb2.ReportDatabaseRequest(problem=problem)
            stub = app_pb2_grpc.WorkerStub(sidecar.channel)  # type: ignore[no-untyped-call]
            await untraced().run(stub.ReportDatabase, request, timeout=limits.TIDY_EVERY_S)
    finally:
        await sidecar.close()
