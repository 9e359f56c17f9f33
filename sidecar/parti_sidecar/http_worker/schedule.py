"""Which request goes to the application when, and what the router is told. No I/O, no clock.

What always holds:
- a request leaves only while the lease is live, also when it is asked again (G1);
- a message that was answered "busy" keeps its place. One is given back only when its epoch takes
  no more, and then all that have not left go back with it: none can overtake it (G4);
- an epoch is released only when each of its requests is answered or hung up on. A request that
  ran out of time ends its epoch, so that what may still run is older than all that follows.

A sender's deadline ends no request that has left. Otherwise one impatient sender, or a message
that waited until its last millisecond, would cost the partition its epoch and its memory.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from dataclasses import dataclass, field

from google.protobuf.message import DecodeError

from parti_shard.errors import Executed, Failure, Reason
from parti_shard.messages.batches import ForwardBatch, WorkerInput, WorkerOutput, WorkerResults
from parti_shard.state_machine.splits import Splits
from parti_sidecar.config.settings import SidecarConfig, WorkerOrder
from parti_sidecar.config.worker_url import worker_endpoint
from parti_sidecar.http_api.message_headers import to_http
from parti_sidecar.http_worker.answers import Answer, Verdict, checked_refusal
from parti_sidecar.http_worker.requests import EpochRequests

PAUSE_MS_FIRST = 50
PAUSE_MS_LAST = 1_000
# "Not executed" has to reach the origin before the deadline, at which it would say "unknown".
WAY_BACK_MS = 150
POST, PUT, DELETE = "POST", "PUT", "DELETE"

_GIVEN_BACK = Failure(Reason.DRAINING, Executed.NO, "the application has not begun it")
_CUT_OFF = Failure(Reason.OWNER_LOST, Executed.UNKNOWN, "its epoch ended while it ran")
_LATE = Failure(Reason.DEADLINE_EXCEEDED, Executed.NO, "waited for the application too long")
_BAD_HEADERS = Failure(Reason.INVALID_ARGUMENT, Executed.NO, "its headers cannot be read")


@dataclass(slots=True, eq=False)
class Tenure:
    """One partition under one epoch."""

    partition: int
    epoch: int
    requests: EpochRequests
    calls: dict[Call, None] = field(default_factory=dict)  # all that have no outcome yet
    lanes: dict[bytes, deque[Call]] = field(default_factory=dict)  # behind the first of each key
    ending: bool = False
    owes_delete: bool = False
    error: str = ""  # why it ends without having been revoked


@dataclass(slots=True, eq=False)
class Call:
    """One thing to ask of the application, perhaps several times."""

    method: str
    tenure: Tenure
    deadline_ms: int
    message_id: int = 0
    key: bytes = b""
    payload: bytes = b""
    header_lines: bytes = b""
    running: bool = False
    pause_ms: int = 0
    sent_ms: int = 0  # when the latest attempt was sent


def credits_for(config: SidecarConfig) -> tuple[int, int]:
    """How many messages the router hands over, in all and of one partition.

    In the order of partitions that is one, so the rest waits at the gate. Otherwise a partition
    gets half of the connections: where it hangs, the others go on. Messages that pause or wait
    behind their key hold a credit but no connection, so there are more credits.
    """
    half = max(1, config.worker_concurrency // 2)
    one_by_one = config.worker_order is WorkerOrder.PARTITION
    return 2 * config.worker_concurrency, 1 if one_by_one else half


class Schedule:
    """Lives as long as one attachment."""

    def __init__(self, config: SidecarConfig) -> None:
        self._config = config
        self._endpoint = worker_endpoint(config.worker_url)
        self._by_key = config.worker_order is WorkerOrder.KEY
        self._lease_until_ms = 0
        self._tenures: dict[tuple[int, int], Tenure] = {}
        self._ready: OrderedDict[Call, None] = OrderedDict()
        self._paused: dict[Call, int] = {}  # until when
        self._begin_input()

    def _begin_input(self) -> None:
        self._results = WorkerResults([], [], by_sidecar=True)
        self._input = WorkerInput(results=self._results)

    @property
    def has_input(self) -> bool:
        return bool(self._results.ids or self._input.started or self._input.released)

    def take_input(self) -> WorkerInput:
        """What the router has to be told."""
        frame = self._input
        self._begin_input()
        return frame

    # -- from the router

    def follow(self, output: WorkerOutput, splits: Splits, now_ms: int) -> set[Call]:
        """Take a frame of the router; gives the running calls to hang up on."""
        self._lease_until_ms = output.lease_until_ms or self._lease_until_ms
        for partition, epoch in output.assign:
            requests = EpochRequests(self._endpoint, partition, epoch, splits)
            self._assign(Tenure(partition, epoch, requests), now_ms)
        if output.deliver is not None:
            self._deliver(output.deliver, now_ms)
        cut: set[Call] = set()
        for held in output.cancel:
            if held in self._tenures:
                cut.update(self._cancel(self._tenures[held], now_ms))
        for partition, epoch, _within_ms in output.revoke:
            tenure = self._tenures.get((partition, epoch))
            if tenure is not None:
                self._take_no_more(tenure)
                self._release_if_done(tenure, now_ms)
        return cut

    def give_back(self) -> None:
        """The attachment ends: all that has not left did not run."""
        for tenure in self._tenures.values():
            self._take_no_more(tenure)

    def _assign(self, tenure: Tenure, now_ms: int) -> None:
        self._tenures[tenure.partition, tenure.epoch] = tenure
        if self._config.worker_partitions_path:
            self._notify(PUT, tenure, now_ms)
        else:
            self._input.started.append((tenure.partition, tenure.epoch))

    def _notify(self, method: str, tenure: Tenure, now_ms: int) -> None:
        call = Call(method, tenure, now_ms + self._config.worker_timeout_ms)
        tenure.calls[call] = self._ready[call] = None

    def _deliver(self, batch: ForwardBatch, now_ms: int) -> None:
        for at, message_id in enumerate(batch.ids):
            tenure = self._tenures.get((batch.partitions[at], batch.epochs[at]))
            if tenure is None or tenure.ending:
                self._fail(message_id, _GIVEN_BACK)
                continue
            try:
                lines = to_http(batch.headers.get(at, b""))
            except DecodeError:
                self._fail(message_id, _BAD_HEADERS)
                continue
            key, deadline_ms = batch.keys[at], now_ms + batch.timeouts_ms[at]
            call = Call(POST, tenure, deadline_ms, message_id, key, batch.payloads[at], lines)
            tenure.calls[call] = None
            if key in tenure.lanes:
                tenure.lanes[key].append(call)
                continue
            if self._by_key:
                tenure.lanes[key] = deque()
            self._ready[call] = None

    def _cancel(self, tenure: Tenure, now_ms: int) -> list[Call]:
        """There is no DELETE: another owner may have begun, and saving now would overwrite it."""
        self._take_no_more(tenure)
        running = list(tenure.calls)
        for call in running:
            self._drop(call, _CUT_OFF)
        tenure.owes_delete = False
        self._release_if_done(tenure, now_ms)
        return running

    # -- to the application and back

    def waiting(self, now_ms: int) -> int:
        """How many requests could leave now."""
        return len(self._ready) if now_ms < self._lease_until_ms else 0

    def next_request(self, now_ms: int) -> tuple[Call, bytes] | None:
        """The request that leaves at this moment."""
        timeout_ms = self._config.worker_timeout_ms
        while self._ready and now_ms < self._lease_until_ms:
            call, _ = self._ready.popitem(last=False)
            requests, left_ms = call.tenure.requests, min(call.deadline_ms - now_ms, timeout_ms)
            call.running, call.sent_ms = True, now_ms
            if call.method != POST:
                path = self._config.worker_partitions_path
                return call, requests.notice(call.method, path, timeout_ms)
            if left_ms > 0:
                return call, requests.message(call.key, call.header_lines, call.payload, left_ms)
            self._drop(call, _LATE)
        return None

    def ended(self, call: Call, answer: Answer, now_ms: int) -> Verdict:
        """Process the response to a request that was sent, and return its final verdict."""
        if answer.verdict is Verdict.BUSY and call.method == POST:  # PUT and DELETE are idempotent
            config, elapsed_ms = self._config, now_ms - call.sent_ms
            timeout_ms = min(call.deadline_ms - call.sent_ms, config.worker_timeout_ms)
            answer = checked_refusal(answer, config.worker_busy_rule, elapsed_ms, timeout_ms)
        tenure, verdict = call.tenure, answer.verdict
        call.running = False
        if verdict is Verdict.BUSY and tenure.ending and call.method != DELETE:
            self._drop(call, _GIVEN_BACK)
        elif verdict is Verdict.BUSY and self._pause(call, answer, now_ms):
            return verdict
        elif verdict is Verdict.OK:
            self._succeeded(call, answer.body)
        else:
            self._drop(call, answer.failure)
            if call.method != POST or verdict is Verdict.TIMED_OUT:
                tenure.error = f"{call.method}: {answer.text}"
                self._take_no_more(tenure)
        if tenure.ending:
            self._release_if_done(tenure, now_ms)
        return verdict

    def tick(self, now_ms: int) -> None:
        """End the pauses that are over."""
        for call in [call for call, until_ms in self._paused.items() if until_ms <= now_ms]:
            del self._paused[call]
            self._ready[call] = None

    def _pause(self, call: Call, answer: Answer, now_ms: int) -> bool:
        """Ask again later; says whether there is time for that."""
        call.pause_ms = min(max(2 * call.pause_ms, PAUSE_MS_FIRST), PAUSE_MS_LAST)
        until_ms = now_ms + (answer.retry_after_ms or call.pause_ms)
        if until_ms + WAY_BACK_MS > call.deadline_ms:
            return False
        self._paused[call] = until_ms
        return True

    def _succeeded(self, call: Call, reply: bytes) -> None:
        tenure = call.tenure
        self._forget(call)
        if call.method == POST:
            self._results.ids.append(call.message_id)
            self._results.payloads.append(reply)
        elif call.method == PUT:
            tenure.owes_delete = True
            if not tenure.ending:
                self._input.started.append((tenure.partition, tenure.epoch))

    def _drop(self, call: Call, failure: Failure) -> None:
        self._ready.pop(call, None)
        self._paused.pop(call, None)
        self._forget(call)
        if call.method == POST:
            self._fail(call.message_id, failure)

    def _forget(self, call: Call) -> None:
        """It has its outcome, and the next one of its key may leave."""
        tenure = call.tenure
        del tenure.calls[call]
        behind = tenure.lanes.get(call.key)
        if behind:
            self._ready[behind.popleft()] = None
        elif behind is not None:
            del tenure.lanes[call.key]

    def _fail(self, message_id: int, failure: Failure) -> None:
        results = self._results
        results.failures[len(results.ids)] = failure
        results.ids.append(message_id)
        results.payloads.append(b"")

    # -- the end of an epoch

    def _take_no_more(self, tenure: Tenure) -> None:
        if tenure.ending:
            return
        tenure.ending = True
        tenure.lanes.clear()
        for call in [call for call in tenure.calls if not call.running]:
            self._drop(call, _GIVEN_BACK)

    def _release_if_done(self, tenure: Tenure, now_ms: int) -> None:
        if tenure.calls:
            return
        if tenure.owes_delete:  # also after a timeout: what was acknowledged is to be saved
            tenure.owes_delete = False
            self._notify(DELETE, tenure, now_ms)
            return
        del self._tenures[tenure.partition, tenure.epoch]
        self._input.released.append((tenure.partition, tenure.epoch))
        if tenure.error:
            self._input.errors[tenure.partition] = tenure.error
