"""Decide when each request is sent to the HTTP worker and what the router is sent. No I/O or clock.

Invariants:
- A request, including a retry, is sent only while the lease is valid (G1).
- A message that was answered "busy" keeps its position. It is returned to the router only when its
  epoch is closing, together with all unsent messages, so none can overtake it (G4).
- An epoch is released only when each of its requests is answered or aborted. A timed-out request
  ends its epoch, so a handler that may still be running has an older epoch than later ones.
- The answer to DELETE counts as memory only if no handler of the epoch may still be running.

A sender's deadline does not abort a request that was already sent. Otherwise one short deadline
would cost the partition its epoch and its in-memory state.
"""

from collections import OrderedDict
from itertools import islice

from google.protobuf.message import DecodeError

from parti_common import overload
from parti_common.net import backoff
from parti_common.text.passwords import reported_text
from parti_server.worker_url import worker_endpoint
from parti_shard.errors import Executed, Failure, Reason
from parti_shard.messages.batches import (
    Chunks,
    ForwardBatch,
    MemoryPiece,
    WorkerInput,
    WorkerOutput,
    WorkerResults,
)
from parti_shard.owner.memory import is_format
from parti_shard.state_machine.splits import Splits
from parti_sidecar.config.settings import SidecarConfig
from parti_sidecar.http_api.message_headers import to_http
from parti_sidecar.http_worker.answers import Answer, Verdict, checked_refusal
from parti_sidecar.http_worker.calls import DELETE, POST, PREPARE, PUT, Call, OwnedPartition
from parti_sidecar.http_worker.requests import EpochRequests
from parti_sidecar.http_worker.waiting import WaitingMessages

PAUSE_MS_FIRST = 50
PAUSE_MS_LAST = 1_000
# Margin for "not executed" to reach the origin before its deadline makes the outcome unknown.
# A pause after "busy" ends at a tick, and the repeat and its answer need time as well.
REPLY_MARGIN_MS = 150
PREPARES_MAX = 4  # requests to prepare that run at once
SILENT_MS = 2_000  # after this long without any answer, refusals blame the worker, not overload

_GIVEN_BACK = Failure(
    Reason.DRAINING, Executed.NO, "the message was not delivered to the application"
)
_CUT_OFF = Failure(
    Reason.OWNER_LOST, Executed.UNKNOWN, "the epoch ended while the message was running"
)
_LATE = Failure(Reason.DEADLINE_EXCEEDED, Executed.NO, "the deadline passed before delivery")
_SHED = Failure(Reason.DEADLINE_EXCEEDED, Executed.NO, overload.REFUSAL)
_OVERDUE = Failure(
    Reason.DEADLINE_EXCEEDED, Executed.NO, "overloaded: it waited behind others until its deadline"
)
_WITHDRAWN = Failure(Reason.CANCELLED, Executed.NO, "cancelled before delivery")
_ACCEPT_EVENTS = b"Accept: text/event-stream, */*;q=0.5\r\n"
_BAD_HEADERS = Failure(
    Reason.INVALID_ARGUMENT, Executed.NO, "the message's headers cannot be decoded"
)


class Schedule:
    """Orders, retries and settles the requests to the worker during one attachment."""

    def __init__(self, config: SidecarConfig) -> None:
        self._config = config
        self._endpoint = worker_endpoint(config.worker_url)
        self._messages = WaitingMessages(config)
        self.lease_until_ms = 0
        self._owned: dict[tuple[int, int], OwnedPartition] = {}
        self._epochs: dict[int, int] | None = None  # cached until `_owned` changes
        self._ready: OrderedDict[Call, None] = OrderedDict()
        self._paused: dict[Call, int] = {}  # calls that back off, with their retry time
        self._preparing: dict[int, Call] = {}  # by partition; the first PREPARES_MAX are started
        self.streamed: dict[int, Call] = {}  # calls that ask for a streamed reply, by message id
        self._unanswered_ms: int | None = None  # when the first request after the last answer left
        self._begin_input()

    def _begin_input(self) -> None:
        self._results = WorkerResults([], [], by_sidecar=True)
        self._input = WorkerInput(results=self._results)

    @property
    def has_input(self) -> bool:
        results, frame = self._results, self._input
        events = frame.started or frame.released or frame.prepared
        return bool(results.ids or results.chunks or events)

    @property
    def epochs(self) -> dict[int, int]:
        """The newest unreleased epoch of each partition; the same object until one changes."""
        if self._epochs is None:
            self._epochs = dict(self._owned.keys())
        return self._epochs

    def take_input(self) -> WorkerInput:
        """Return and clear the results and partition events to report to the router."""
        frame = self._input
        self._begin_input()
        return frame

    # -- from the router

    def follow(self, output: WorkerOutput, splits: Splits, now_ms: int) -> set[Call]:
        """Apply a frame from the router, and return the running calls that must be aborted."""
        self.lease_until_ms = output.lease_until_ms or self.lease_until_ms
        for partition, epoch in output.assign:
            requests = EpochRequests(self._endpoint, partition, epoch, splits)
            new = self._owned[partition, epoch] = OwnedPartition(partition, epoch, requests)
            self._epochs = None
            self._end_prepare(partition)
            if partition not in output.memory_follows:
                self._assign(new, now_ms)
        if output.memory is not None:
            self._add_memory(output.memory, now_ms)
        for partition, wanted in output.prepare:
            self._follow_prepare(partition, splits, wanted=wanted)
        if output.deliver is not None:
            self._deliver(output.deliver, now_ms)
        cut: set[Call] = set()
        for held in output.cancel:
            if held in self._owned:
                cut.update(self._cancel(self._owned[held], now_ms))
        for partition, epoch, _within_ms in output.revoke:
            owned = self._owned.get((partition, epoch))
            if owned is not None:
                self._close_epoch(owned)
                self._release_if_done(owned, now_ms)
        return cut

    def give_back(self) -> None:
        """Fail all unsent messages as not executed, because the worker is detaching."""
        for owned in self._owned.values():
            self._close_epoch(owned)

    def _assign(self, owned: OwnedPartition, now_ms: int) -> None:
        if self._config.worker_partitions_path:
            self._notify(PUT, owned, now_ms)
        else:
            self._input.started.append((owned.partition, owned.epoch))

    def _notify(self, method: str, owned: OwnedPartition, now_ms: int) -> Call:
        call = Call(method, owned, now_ms + self._config.worker_timeout_ms)
        owned.calls[call] = self._ready[call] = None
        return call

    def _deliver(self, batch: ForwardBatch, now_ms: int) -> None:
        for at, message_id in enumerate(batch.ids):
            owned = self._owned.get((batch.partitions[at], batch.epochs[at]))
            if owned is None or owned.ending:
                self._fail(message_id, _GIVEN_BACK)
                continue
            try:
                lines = to_http(batch.headers.get(at, b""))
            except DecodeError:
                self._fail(message_id, _BAD_HEADERS)
                continue
            key, data, left_ms = batch.keys[at], batch.payloads[at], batch.timeouts_ms[at]
            call = Call(POST, owned, now_ms + left_ms, message_id, key, data, lines, left_ms)
            owned.calls[call] = None
            if batch.stream_at and at in batch.stream_at:
                call.streamed, call.header_lines = True, lines + _ACCEPT_EVENTS
                self.streamed[message_id] = call
            if self._messages.add(call, now_ms, len(self._paused)):
                self._ready[call] = None

    def _cancel(self, owned: OwnedPartition, now_ms: int) -> list[Call]:
        """End the epoch at once and return its running calls.

        No DELETE is sent: another owner may have started, and saving now would overwrite its state.
        """
        self._close_epoch(owned)
        running = list(owned.calls)
        for call in running:
            self._drop(call, _CUT_OFF)
        owned.owes_delete = False
        self._release_if_done(owned, now_ms)
        return running

    # -- requests to the worker, and its responses

    def advance(self, now_ms: int) -> None:
        """Make the messages ready whose turn has come, or refuse them under overload."""
        for call, starts in self._messages.decide(now_ms, len(self._paused)):
            if starts:
                self._ready[call] = None
            else:
                self._drop(call, self._unless_silent(_SHED, now_ms))

    def waiting(self, now_ms: int) -> int:
        """Return how many requests are ready to be sent; 0 without a valid lease."""
        return len(self._ready) if now_ms < self.lease_until_ms else 0

    def next_request(self, now_ms: int) -> tuple[Call, bytes] | None:
        """Return the next call to send with its encoded request, or None. Expired messages fail."""
        timeout_ms = self._config.worker_timeout_ms
        while self._ready and now_ms < self.lease_until_ms:
            call, _ = self._ready.popitem(last=False)
            requests, left_ms = call.owned.requests, min(call.deadline_ms - now_ms, timeout_ms)
            call.running, call.sent_ms = True, now_ms
            if self._unanswered_ms is None:
                self._unanswered_ms = now_ms
            if call.method != POST:
                return call, self._notice(call)
            if left_ms > 0:
                return call, requests.message(call.key, call.header_lines, call.payload, left_ms)
            self._drop(call, _LATE)
        return None

    def _notice(self, call: Call) -> bytes:
        path, timeout_ms = self._config.worker_partitions_path, self._config.worker_timeout_ms
        requests = call.owned.requests
        if call.method == PREPARE:
            return requests.prepare(path, timeout_ms)
        return requests.notice(call.method, path, timeout_ms, call.header_lines, call.payload)

    def ended(self, call: Call, answer: Answer, now_ms: int) -> Verdict:
        """Process the response to a request that was sent, and return its final verdict."""
        if answer.status:
            self._unanswered_ms = None
        if call.method == PREPARE:
            self._prepared(call)
            return answer.verdict
        if answer.verdict is Verdict.BUSY and call.method == POST:  # PUT and DELETE are idempotent
            config, elapsed_ms = self._config, now_ms - call.sent_ms
            timeout_ms = min(call.deadline_ms - call.sent_ms, config.worker_timeout_ms)
            answer = checked_refusal(answer, config.worker_busy_rule, elapsed_ms, timeout_ms)
        owned, verdict = call.owned, answer.verdict
        call.running = False
        if call.method == POST and verdict is not Verdict.BUSY:
            self._messages.answered(call, now_ms)
        self._note_memory(call, answer, now_ms)
        if verdict is Verdict.BUSY and owned.ending and call.method != DELETE:
            self._drop(call, _GIVEN_BACK)
        elif verdict is Verdict.BUSY and self._pause(call, answer, now_ms):
            return verdict
        elif verdict is Verdict.OK:
            self._succeeded(call, answer.body)
        else:
            self._drop(call, answer.failure)
            if call.method != POST or verdict is Verdict.TIMED_OUT:
                owned.error = reported_text(f"{call.method}: {answer.text}")
                self._close_epoch(owned)
        if owned.ending:
            self._release_if_done(owned, now_ms)
        return verdict

    def add_chunks(self, call: Call, payloads: list[bytes]) -> None:
        """Report chunks of a call's streamed reply."""
        if payloads:
            chunks = self._results.chunks = self._results.chunks or Chunks([], [])
            chunks.ids += [call.message_id] * len(payloads)
            chunks.payloads += payloads

    def withdraw(self, call: Call) -> None:
        """Drop a streamed call that was cancelled while it waited to be sent."""
        self._drop(call, _WITHDRAWN)

    def tick(self, now_ms: int) -> None:
        """Refuse overdue messages, and make the calls whose backoff has elapsed ready again."""
        for call in self._messages.overdue(now_ms):
            self._drop(call, self._unless_silent(_OVERDUE, now_ms))
        for call in [call for call, until_ms in self._paused.items() if until_ms <= now_ms]:
            del self._paused[call]
            self._ready[call] = None

    def _unless_silent(self, overloaded: Failure, now_ms: int) -> Failure:
        """Return the refusal of a waiting message, which names a worker that does not answer."""
        if self._unanswered_ms is None or now_ms - self._unanswered_ms < SILENT_MS:
            return overloaded
        text = (
            f"the application has answered no request for {(now_ms - self._unanswered_ms) // 1000} "
            "s: its process is frozen, or its handlers are stuck or slow"
        )
        return Failure(overloaded.reason, overloaded.executed, text)

    def _pause(self, call: Call, answer: Answer, now_ms: int) -> bool:
        """Schedule a retry after a backoff. Return False if the deadline leaves no time for one."""
        pause_ms = backoff.Schedule(PAUSE_MS_FIRST, PAUSE_MS_LAST).step_ms(call.pauses)
        call.pauses += 1
        until_ms = now_ms + (answer.retry_after_ms or pause_ms)
        if until_ms + REPLY_MARGIN_MS > call.deadline_ms:
            return False
        self._paused[call] = until_ms
        return True

    def _succeeded(self, call: Call, reply: bytes) -> None:
        owned = call.owned
        self._forget(call)
        if call.method == POST:
            self._results.ids.append(call.message_id)
            self._results.payloads.append(reply)
        elif call.method == PUT:
            owned.owes_delete = True
            if not owned.ending:
                self._input.started.append((owned.partition, owned.epoch))

    def _drop(self, call: Call, failure: Failure) -> None:
        self._ready.pop(call, None)
        self._paused.pop(call, None)
        self._forget(call)
        if call.method == POST:
            self._fail(call.message_id, failure)

    def _forget(self, call: Call) -> None:
        """Remove a finished call, which frees its place and its lane."""
        owned = call.owned
        del owned.calls[call]
        if call.streamed:
            del self.streamed[call.message_id]
        if call.method == POST:
            self._messages.remove(call)

    def _fail(self, message_id: int, failure: Failure) -> None:
        results = self._results
        results.failures[len(results.ids)] = failure
        results.ids.append(message_id)
        results.payloads.append(b"")

    # -- warm moves

    def _add_memory(self, piece: MemoryPiece, now_ms: int) -> None:
        """Collect an assignment's memory, and send it as the body of the PUT."""
        owned = self._owned.get((piece.partition, piece.epoch))
        if owned is None:
            return
        owned.arriving.append(piece.data)
        if piece.offset + len(piece.data) == piece.size_bytes:
            call = self._notify(PUT, owned, now_ms)
            call.payload, owned.arriving = b"".join(owned.arriving), []
            call.header_lines = f"Parti-Memory-Format: {piece.format}\r\n".encode()

    def _note_memory(self, call: Call, answer: Answer, now_ms: int) -> None:
        """Pass on the memory in an answer to DELETE, unless an earlier request may still run."""
        owned = call.owned
        if answer.verdict is Verdict.LOST or answer.verdict is Verdict.TIMED_OUT:
            owned.doubtful_until_ms = now_ms + self._config.worker_timeout_ms
        elif answer.memory_format and call.sent_ms >= owned.doubtful_until_ms:
            size_bytes, name = answer.memory_size_bytes, answer.memory_format
            if is_format(name):
                piece = MemoryPiece(owned.partition, owned.epoch, size_bytes, 0, answer.body, name)
                self._input.memory = [*self._input.memory, piece]
            else:
                owned.error = f"DELETE: invalid Parti-Memory-Format {name[:100]!r}"

    def _follow_prepare(self, partition: int, splits: Splits, *, wanted: bool) -> None:
        if not wanted:
            self._end_prepare(partition)
        elif partition not in self._preparing:
            requests = EpochRequests(self._endpoint, partition, 0, splits)
            self._preparing[partition] = Call(PREPARE, OwnedPartition(partition, 0, requests), 0)
            self._start_prepares()

    def _prepared(self, call: Call) -> None:
        """Report the end of a request to prepare; any outcome lets the move continue."""
        call.running = False
        self._input.prepared = [*self._input.prepared, call.owned.partition]
        self._end_prepare(call.owned.partition)

    def _end_prepare(self, partition: int) -> None:
        """Forget the partition's request to prepare, unless it is running."""
        call = self._preparing.get(partition)
        if call is not None and not call.running:
            del self._preparing[partition]
            self._ready.pop(call, None)
            self._start_prepares()

    def _start_prepares(self) -> None:
        for call in islice(self._preparing.values(), PREPARES_MAX):
            if not call.running:
                self._ready[call] = None

    # -- the end of an epoch

    def _close_epoch(self, owned: OwnedPartition) -> None:
        if owned.ending:
            return
        owned.ending = True
        for call in [call for call in owned.calls if not call.running]:
            self._drop(call, _GIVEN_BACK)

    def _release_if_done(self, owned: OwnedPartition, now_ms: int) -> None:
        if owned.calls:
            return
        # Send the worker its DELETE even after a timeout, so that it saves acknowledged work.
        if owned.owes_delete:
            owned.owes_delete = False
            self._notify(DELETE, owned, now_ms)
            return
        del self._owned[owned.partition, owned.epoch]
        self._epochs = None
        self._input.released.append((owned.partition, owned.epoch))
        if owned.error:
            self._input.errors[owned.partition] = owned.error
