"""Attach an HTTP worker to the router, and drive its schedule and connection pool.

Work is batched in steps. Each step collects the responses that have arrived, reports them to the
router in one frame, fetches the router's output, and sends the next requests.
"""

import asyncio
import logging
from collections import Counter

from msgspec.structs import replace

from parti_common.logs import event
from parti_shard.member.member import Member
from parti_shard.messages.batches import WorkerInput
from parti_shard.messages.outboxes import WORKER, destination_of
from parti_shard.owner.departure import Departure, Liveness
from parti_shard.owner.loading import Loading
from parti_shard.owner.memory import ANY_FORMAT
from parti_sidecar.config.settings import SidecarConfig, WorkerOrder
from parti_sidecar.http_api.ownership import Ownership
from parti_sidecar.http_worker.answers import Verdict
from parti_sidecar.http_worker.calls import POST, Call
from parti_sidecar.http_worker.load import RequestLoad
from parti_sidecar.http_worker.pool import Pool
from parti_sidecar.http_worker.schedule import Schedule
from parti_sidecar.http_worker.streamed_calls import StreamedCalls
from parti_sidecar.http_worker.waiting import credits_for
from parti_sidecar.running.member_states import departure_of
from parti_sidecar.running.sidecar import RunningSidecar

TICK_S = 0.05
# Time for a stopping worker to finish its requests after it has closed its listener.
FINISH_MS = 5_000
# How long a load that broke off counts as a possible cause of the worker's loss.
SUSPECTED_MS = 30_000

_log = logging.getLogger(__name__)


class Attachment:
    """One period during which the HTTP worker is attached to the router; it lasts as long as
    `run`.
    """

    def __init__(
        self,
        config: SidecarConfig,
        sidecar: RunningSidecar,
        member: Member,
        verdicts: Counter[str],
        ownership: Ownership,
    ) -> None:
        self.pool: Pool[Call] = Pool(config, sidecar.now_ms, self._wake)
        self._config = config
        self._sidecar = sidecar
        self._member = member
        self._verdicts = verdicts
        self._ownership = ownership
        self._schedule = Schedule(config)
        self._load = RequestLoad()
        self._streams = StreamedCalls(
            self._schedule, self.pool, config.payload_bytes_max, self._wake
        )
        self._worker = sidecar.new_worker_id()
        self._loop = asyncio.get_running_loop()
        self._over: asyncio.Future[None] = self._loop.create_future()
        self._due = False
        self._detach_reason = ""
        self._detach_by_ms = 0
        self._is_lost = False
        # Loads whose requests broke off. The router forgets them before the worker leaves.
        self._broken = Loading()
        self._broken_until_ms = 0

    async def run(self) -> None:
        """Attach the worker and serve until it is gone or unhealthy, then detach it."""
        sidecar, router, url = self._sidecar, self._member.router, self._config.worker_url
        # A worker that loads partitions might ignore Parti-Ancestors, so a split needs --force.
        follows = not self._config.worker_partitions_path
        credits_, by_key = credits_for(self._config), self._config.worker_order is WorkerOrder.KEY
        router.attach_worker(
            self._worker, url, *credits_, sidecar.now_ms(), follows_splits=follows, key_order=by_key
        )
        if self._config.worker_partitions_path:
            router.warm.describe_worker(ANY_FORMAT, prepares=self._config.worker_prepares)
        sidecar.add_writer(destination_of(WORKER, self._worker), self._wake)
        sidecar.worker_history.attached(self._worker, url)
        self._tick()
        try:
            await self._over
        finally:
            self._timer.cancel()
            self._detach()
            await self.pool.close()

    def leave(self, reason: str, *, is_lost: bool = True, waits: bool = True) -> None:
        """Stop sending, and detach. If it `waits`, the running requests first get `FINISH_MS`.

        A worker that declares itself unhealthy is not lost.
        """
        if not self._detach_reason:
            self._detach_reason, self._is_lost = reason, is_lost
            self._detach_by_ms = self._sidecar.now_ms() + (FINISH_MS if waits else 0)

    def set_silence(self, dropped_at_ms: int) -> None:
        """Say when the worker will be dropped unless it answers; 0 if it has answered."""
        self._member.router.worker_silent(self._worker, dropped_at_ms, self._sidecar.now_ms())
        self._wake()

    def _detach(self) -> None:
        """Return unsent messages and detach, in one step so that no later message overtakes
        them.
        """
        sidecar, now_ms = self._sidecar, self._sidecar.now_ms()
        self._take_answers(now_ms)
        self._schedule.give_back()
        self._ownership.update({}, 0)
        self._report(now_ms)
        sidecar.remove_writer(destination_of(WORKER, self._worker))
        departure = self._departure()
        # Requests that broke off are known by now. Other calls only came after the cause.
        loading = departure.loading.without_calls().joined(self._recently_broken(now_ms))
        is_lost = departure.is_lost and self._is_lost
        departure = replace(departure, declined=not self._is_lost, is_lost=is_lost, loading=loading)
        self._member.router.detach_worker(self._worker, now_ms, departure)
        sidecar.worker_history.left(self._worker, self._config.worker_url, departure)
        sidecar.settle()

    def _departure(self) -> Departure:
        # A server that still accepts connections may only be frozen.
        liveness = Liveness.STOPPED if self.pool.refused else Liveness.UNKNOWN
        reason = self._detach_reason or "the sidecar is stopping"
        return departure_of(self._member, self._worker, liveness, reason)

    def _tick(self) -> None:
        self._timer = self._loop.call_later(TICK_S, self._tick)
        now_ms = self._sidecar.now_ms()
        self.pool.sweep(now_ms)
        self._schedule.tick(now_ms)
        if (load := self._load.take(now_ms)) is not None:
            self._member.router.worker_input(self._worker, WorkerInput(load=load), now_ms)
        self._wake()

    def _wake(self) -> None:
        if not self._due:
            self._due = True
            self._loop.call_soon(self._guarded_step)

    def _guarded_step(self) -> None:
        self._due = False
        if not self._over.done():
            try:
                self._step()
            except Exception as error:  # noqa: BLE001 - re-raised by `run`
                self._over.set_exception(error)

    def _step(self) -> None:
        member, pool, now_ms = self._member, self.pool, self._sidecar.now_ms()
        self._take_answers(now_ms)
        self._report(now_ms)
        while (output := member.router.take_worker(self._worker, now_ms)) is not None:
            cut = self._schedule.follow(output, member.table.splits, now_ms)
            if cut:
                pool.abort(cut)
                self._streams.forget(cut)
            if output.windows:
                self._streams.pass_windows(output.windows)
        self._ownership.update(self._schedule.epochs, self._schedule.lease_until_ms)
        if pool.refused:
            self.leave("it refuses connections")
        if not self._detach_reason:
            self._send(now_ms)
        if self._schedule.has_input:
            self._wake()
        self._sidecar.settle()
        if self._detach_reason and (not pool.busy or now_ms >= self._detach_by_ms):
            self._over.set_result(None)

    def _take_answers(self, now_ms: int) -> None:
        ended = self.pool.take_ended()
        lost = (
            call for call, answer in ended if not answer.status and answer.verdict is Verdict.LOST
        )
        if broken := frozenset(call.owned.partition for call in lost):
            self._member.router.worker_broke_off(self._worker, sorted(broken), now_ms)
            self._note_broken(broken, now_ms)
        for call, answer in ended:
            self._load.answered(call, answer.cost, now_ms)
            if call.streamed:
                self._streams.answered(call, answer)
            else:
                self._verdicts[self._schedule.ended(call, answer, now_ms)] += 1
        for verdict in self._streams.advance(now_ms):
            self._verdicts[verdict] += 1

    def _note_broken(self, partitions: frozenset[int], now_ms: int) -> None:
        """Remember and report the loads among the partitions whose requests broke off."""
        known = self._recently_broken(now_ms)
        if (found := known.joined(self._departure().loading.only(partitions))) != known:
            self._broken, self._broken_until_ms = found, now_ms + SUSPECTED_MS
            self._sidecar.worker_history.connection_broke(self._config.worker_url, found)

    def _recently_broken(self, now_ms: int) -> Loading:
        return self._broken if now_ms < self._broken_until_ms else Loading()

    def _report(self, now_ms: int) -> None:
        if not self._schedule.has_input:
            return
        frame = self._schedule.take_input()
        for partition, why in frame.errors.items():
            event(_log, "partition given up", level=logging.WARNING, partition=partition, why=why)
        self._member.router.worker_input(self._worker, frame, now_ms)

    def _send(self, now_ms: int) -> None:
        pool, schedule = self.pool, self._schedule
        schedule.advance(now_ms)
        for _ in range(pool.room(now_ms)):
            now_ms = self._sidecar.now_ms()  # check the lease again for each request
            request = schedule.next_request(now_ms)
            if request is None:
                break
            exchange = pool.send(*request, now_ms)
            exchange.replies = request[0].method == POST
            self._load.sent(request[0], now_ms)
            if request[0].streamed:
                self._streams.sent(request[0], exchange)
        pool.provide(schedule.waiting(now_ms))
