"""Attaches the gateway to the router as its worker, and relays between router and process."""

import asyncio
import logging
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from parti_common.logs import event
from parti_common.text.passwords import reported_text
from parti_gateway import control
from parti_shard.errors import Executed, Failure, Reason
from parti_shard.ids import PartitionId
from parti_shard.member.member import Member
from parti_shard.messages.batches import WorkerInput, WorkerLoad, WorkerOutput, WorkerResults
from parti_shard.messages.outboxes import WORKER, destination_of
from parti_shard.owner.departure import Departure
from parti_sidecar.config.settings import SidecarConfig
from parti_sidecar.gateway.child import Child
from parti_sidecar.gateway.epochs import Epochs, Owned, Stage, follows_a_release
from parti_sidecar.gateway.server import LocalServer
from parti_sidecar.http_worker.requests import EpochRequests
from parti_sidecar.running.sidecar import RunningSidecar

TICK_S: Final = 0.05
CREDITS: Final = 64  # for messages, which are all refused

_NO_MESSAGES: Final = Failure(
    Reason.INVALID_ARGUMENT,
    Executed.NO,
    "this cluster's worker is a gateway, which accepts no messages: send an HTTP request to it",
)
_log = logging.getLogger(__name__)


class Attachment:
    """One period in which one gateway process and a healthy server serve partitions."""

    def __init__(
        self,
        config: SidecarConfig,
        sidecar: RunningSidecar,
        member: Member,
        child: Child,
        server: LocalServer,
    ) -> None:
        self._config = config
        self._sidecar = sidecar
        self._member = member
        self._child = child
        self._server = server
        self._epochs = Epochs(config)
        self._worker = sidecar.new_worker_id()
        self._woken = asyncio.Event()
        self._hooks: dict[Owned, asyncio.Task[None]] = {}
        self._lease_until_ms = 0
        self._detach_reason = ""
        self._is_draining: bool | None = None  # as last told to the gateway process

    async def run(self) -> None:
        """Serve until the server is unhealthy or the process has exited, then detach."""
        sidecar, router, url = self._sidecar, self._member.router, self._config.gateway_server_url
        # A server that loads partitions might ignore Parti-Ancestors, so a split needs --force.
        follows = not self._config.gateway_partitions_path
        router.attach_worker(
            self._worker, url, CREDITS, CREDITS, sidecar.now_ms(), follows_splits=follows
        )
        sidecar.add_writer(destination_of(WORKER, self._worker), self._woken.set)
        unsubscribe = sidecar.on_table_changed(self._note_announcements)
        sidecar.worker_history.attached(self._worker, url)
        try:
            async with asyncio.TaskGroup() as group:
                watching = group.create_task(self._watch_server())
                await self._serve(group)
                for task in (watching, *self._hooks.values()):
                    task.cancel()
            if self._epochs.owned:  # the process has exited, which closed the server's connections
                self._detach_reason = "the gateway process has exited"
                await asyncio.sleep(self._config.gateway_times.save_ms / 1000)
        finally:
            unsubscribe()
            sidecar.remove_writer(destination_of(WORKER, self._worker))
            is_expected = not self._detach_reason or self._member.draining or self._server.declines
            reason = self._detach_reason or "stopping"
            departure = Departure(declined=is_expected, reason=reason, is_lost=not is_expected)
            router.detach_worker(self._worker, sidecar.now_ms(), departure)
            sidecar.worker_history.left(self._worker, url, departure)
            sidecar.settle()

    def on_notice(self, notice: control.Notice) -> None:
        """Process a notice of the gateway process."""
        if isinstance(notice, control.Closed):
            self._epochs.closed(notice, self._sidecar.now_ms())
        elif isinstance(notice, control.ServerGone):
            self._detach_reason = self._detach_reason or "it refuses connections"
        elif isinstance(notice, control.BrokeOff):
            now_ms = self._sidecar.now_ms()
            self._member.router.worker_broke_off(self._worker, [notice.partition], now_ms)
        elif isinstance(notice, control.Busy):
            self._to_router(WorkerInput(busy=notice.partitions))
        elif isinstance(notice, control.Report):
            self._on_report(notice)
        self._woken.set()

    def _on_report(self, notice: control.Report) -> None:
        self._member.router.stats.shed += notice.shed
        recent = self._member.router.recent_calls
        recent.add_answers(notice.calls, self._sidecar.now_ms())
        recent.add_failures(notice.failed_calls, notice.failing_key_hashes)
        recent.add_inconclusive(notice.inconclusive_calls)
        self._server.has_answered |= notice.server_has_answered
        if notice.load:
            # As messages or charges, a request counts once, and an open connection once a second.
            counts = [count for count, _ in notice.load.values()]
            seconds = [open_ms / 1000 for _, open_ms in notice.load.values()]
            load = WorkerLoad(list(notice.load), seconds, list(map(float, counts)), counts)
            self._to_router(WorkerInput(load=load))

    def _to_router(self, frame: WorkerInput) -> None:
        self._member.router.worker_input(self._worker, frame, self._sidecar.now_ms())

    async def _watch_server(self) -> None:
        reason = await self._server.wait_until_unhealthy()
        self._detach_reason = self._detach_reason or reason

    async def _serve(self, group: asyncio.TaskGroup) -> None:
        while not self._child.exited.is_set():
            self._woken.clear()
            self._step(group)
            if self._detach_reason and not self._epochs.owned:
                return
            with suppress(TimeoutError):
                async with asyncio.timeout(TICK_S):
                    await self._woken.wait()

    def _step(self, group: asyncio.TaskGroup) -> None:
        epochs, router, now_ms = self._epochs, self._member.router, self._sidecar.now_ms()
        if self._detach_reason and not self._server.declines:
            router.worker_crashed(self._worker, now_ms)
        while (output := router.take_worker(self._worker, now_ms)) is not None:
            self._follow(output, now_ms)
        if self._detach_reason:
            for owned in [each for each in epochs.owned.values() if not each.is_revoked]:
                epochs.revoke(owned, now_ms)
        if epochs.tick(now_ms):
            self._child.kill("it has not closed the connections of a revoked partition in time")
        if self._member.session.draining != self._is_draining:
            self._is_draining = self._member.session.draining
            epochs.orders.append(control.Draining(self._is_draining))
            until_ms = now_ms + self._config.drain_ms if self._is_draining else 0
            epochs.drain(until_ms, self._member.table.policy.moves_in_flight_max)
        orders, epochs.orders = epochs.orders, []
        self._child.send(*orders)
        hooks, epochs.hooks = epochs.hooks, []
        for owned in hooks:
            self._hooks[owned] = group.create_task(self._call_hook(owned))
        self._report()
        self._sidecar.settle()

    def _follow(self, output: WorkerOutput, now_ms: int) -> None:
        epochs, table = self._epochs, self._member.table
        for held in output.cancel:
            if (owned := epochs.owned.get(held)) is not None:
                epochs.cancel(owned, now_ms)
                if (hook := self._hooks.pop(owned, None)) is not None:
                    hook.cancel()
        if output.lease_until_ms:  # after the cancellations, as it may belong to a new session
            self._lease_until_ms = output.lease_until_ms
            epochs.orders.append(control.Lease(output.lease_until_ms))
        for partition, epoch in output.assign:
            was_released = follows_a_release(table, PartitionId(partition))
            epochs.assign(partition, epoch, now_ms, was_released=was_released)
        for partition, epoch, within_ms in output.revoke:
            if (owned := epochs.owned.get((partition, epoch))) is not None:
                epochs.revoke(owned, now_ms, within_ms)
        if output.deliver is not None:
            ids = output.deliver.ids
            failures = dict.fromkeys(range(len(ids)), _NO_MESSAGES)
            refused = WorkerResults(ids, [b""] * len(ids), failures, by_sidecar=True)
            self._to_router(WorkerInput(results=refused))

    def _report(self) -> None:
        report = self._epochs.report
        if not (report.started or report.released):
            return
        self._epochs.report = WorkerInput()
        for partition, why in report.errors.items():
            event(_log, "partition given up", level=logging.WARNING, partition=partition, why=why)
        # A closing worker gets no new partitions while it releases the old ones.
        report.closing = bool(self._detach_reason)
        self._to_router(report)

    def _note_announcements(self, partitions: Sequence[PartitionId]) -> None:
        """Record when moves were announced, because `gateway_finish_ms` counts from then."""
        table, now_ms = self._member.table, self._sidecar.now_ms()
        for partition in partitions:
            owned = self._epochs.owned.get((partition, table.epoch[partition]))
            if owned is not None:
                owned.announced_ms = (
                    (owned.announced_ms or now_ms) if table.target[partition] else 0
                )

    async def _call_hook(self, owned: Owned) -> None:
        config, method = self._config, "PUT" if owned.stage is Stage.PUTTING else "DELETE"
        splits = self._member.table.splits
        requests = EpochRequests(self._server.endpoint, owned.partition, owned.epoch, splits)
        request = requests.notice(method, config.gateway_partitions_path, config.worker_timeout_ms)
        error, is_gone = await self._server.call_hook(
            request, lambda: owned.stage is not Stage.OVER and self._has_lease()
        )
        if is_gone:  # before the failures of further hooks move a partition that has killed it
            self._detach_reason = self._detach_reason or "it refuses connections"
        del self._hooks[owned]
        self._epochs.hook_ended(owned, error and reported_text(f"{method}: {error}"))
        self._woken.set()

    def _has_lease(self) -> bool:
        return self._sidecar.now_ms() < self._lease_until_ms
