"""The played sidecar: the steps of which the checks are made.

It writes only frames that a worker could get from a real sidecar. In particular, it keeps within
the credits, and it never shortens a lease. So the checks that let the lease expire come first, and
until they are over the lease is as short as a real one can be.

A correct worker must pass at any speed. Therefore a step either waits for an answer, with the
user's timeout, or watches for a forbidden answer, in which case a slow worker can only pass.
"""

import asyncio
import contextlib
import itertools
import time
from collections import Counter, deque
from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, Final

from xxhash import xxh3_64_intdigest

from parti_cli.check_worker.attachment import Attachment
from parti_cli.check_worker.ledger import PROTOCOL_VERSION, WINDOW_BYTES, Epoch, Ledger, Message
from parti_cli.check_worker.listener import Listener
from parti_cli.check_worker.program import Program
from parti_cli.check_worker.transcript import SIDECAR, Transcript
from parti_cli.check_worker.verdicts import (
    NoAnswerError,
    NotApplicableError,
    UnusableError,
    ViolationError,
)
from parti_common.clocks import lease_clock_ms
from parti_proto import app_pb2, errors_pb2

PARTITIONS: Final = 64  # more than the checks use on one stream
PAYLOAD_BYTES_MAX: Final = 2 << 20  # the largest value of the sidecar's setting
FRAME_BYTES_TARGET: Final = 64 << 10  # a frame is complete when it reaches this size
SHORT_LEASE_MS: Final = 200
LONG_LEASE_MS: Final = 60_000
START_S_MIN: Final = 60.0  # the command may have to compile the worker first
RESTARTS_MAX: Final = 2  # how often a worker may start over in one check
_USUAL_LEASE_MS: Final = 2_000
_LEASE_GROWS_AFTER_S: Final = 0.7
_EXPIRY_MARGIN_S: Final = 0.1  # a converted lease can be late by the travel time of a frame
_MESSAGE_TIMEOUT_MS: Final = 3_600_000
_HEALTH_EVERY_MS: Final = 1_000
_STEP_S: Final = 0.05  # between two renewals of the lease
_COUNTED_STEP_S_MAX: Final = 0.5  # a pause of this process does not count against the worker
_CATCH_UP_S_MAX: Final = 1.0
_NOTICE_AFTER_S: Final = 5.0
_LOAD_ATTEMPTS: Final = 3
_FENCE_HINT: Final = (
    "If the worker's fences remember an earlier run, empty its database, or add "
    "`--first-epoch $(date +%s)000`. If it was empty, check that writes use the newest epoch."
)


@dataclass(frozen=True, slots=True)
class Options:
    """What the user has told about the worker."""

    command: Sequence[str]
    message: bytes
    slow_message: bytes | None
    stream_message: bytes | None
    key_prefix: bytes
    is_serial: bool
    counts: bool
    first_epoch: int
    port: int
    timeout_s: float


class Sidecar:
    """Runs the worker, and exchanges frames with it. `notify` is told of long waits."""

    def __init__(self, options: Options, notify: Callable[[str], None]) -> None:
        self.options = options
        self.transcript = Transcript()
        self.program = Program(options.command)
        self.listener = Listener(options.port, self._accept)
        self.arrivals: deque[Attachment] = deque()  # streams that have not been welcomed
        self.has_connected = False
        self.lease_ms = SHORT_LEASE_MS
        self.start_s = self.message_s = self.slow_message_s = 0.0  # measured durations
        self._notify = notify
        self._changed = asyncio.Event()
        self._current: Attachment | None = None
        self._renews = False
        self._lease = app_pb2.Lease()
        self._last_id = 0
        self._epochs_used = Counter[int]()
        self._key_numbers = itertools.count(1)

    # -- the process and its stream

    @property
    def is_attached(self) -> bool:
        return self._current is not None

    @property
    def stream(self) -> Attachment:
        assert self._current is not None, "a worker is attached"
        return self._current

    @property
    def hello(self) -> app_pb2.Hello:
        assert self.stream.ledger.hello is not None, "the worker has been welcomed"
        return self.stream.ledger.hello

    async def start_worker(self) -> None:
        """Start a new process of the worker, in place of the previous one."""
        await self.stop_worker()
        self.transcript.note(SIDECAR, "(starts the worker)")
        await self.program.start(self.listener.address)

    async def stop_worker(self) -> None:
        await self.program.stop()
        self._current = None
        self.arrivals.clear()

    @contextlib.asynccontextmanager
    async def other_member(self) -> AsyncIterator[Sidecar]:
        """Yield a second sidecar with its own process of the worker, and stop both afterwards."""
        other = Sidecar(replace(self.options, port=0), self._notify)
        other.lease_ms, other._epochs_used = self.lease_ms, self._epochs_used
        try:
            await other.listener.open()
            await other.start_worker()
            yield other
        finally:
            await other.stop_worker()
            await other.listener.close()
            await self.stop_worker()

    def end_stream(self, reason: errors_pb2.Reason | None = None, text: str = "") -> None:
        """End the stream with `closed`, without it for OK, or break it if no reason is given."""
        if reason:
            self.send(closed=text, closed_reason=reason)
        self.stream.end(broken=reason is None)
        self._current = None

    async def has_started_over(self) -> bool:
        """Return whether the worker has left a stream before its first answer, and opened another.

        That is no mistake: after a pause, its own timeout for `welcome` can end a good stream.
        """
        stream = self._current
        if stream is None or stream.violation is not None or stream.ledger.answers:
            return False
        if not (stream.has_ended or self.arrivals):
            return False
        self._current = None
        await self.watch(
            self.options.timeout_s, lambda: self.arrivals or self.program.exit_code is not None
        )
        return bool(self.arrivals)

    async def welcome(self, timeout_s: float | None = None) -> None:
        """Wait for the worker's next stream and its `hello`, and answer with `welcome`."""
        await self.expect("the call `Worker.Attach`", lambda: self.arrivals, timeout_s)
        self._current, self._renews = self.arrivals.popleft(), False
        await self.expect(
            "`hello`, which must be written before the call's response is awaited",
            lambda: self.stream.ledger.hello is not None,
        )
        welcome = app_pb2.Welcome(
            protocol_version=PROTOCOL_VERSION,
            cluster_id="check-worker",
            member_id=1,
            member_name="check-worker",
            partitions=PARTITIONS,
            payload_bytes_max=PAYLOAD_BYTES_MAX,
            in_flight_max=65_536,
            key_bytes_max=1 << 10,
            headers_bytes_max=4 << 10,
            drain_ms=20_000,
            streams_max=2_048,
            boottime_ms=lease_clock_ms(),
            memory_bytes_max=64 << 20,
            packed=self.stream.packs,
            worker_silence_ms=5_000,
            health_every_ms=_HEALTH_EVERY_MS if self.hello.checks_health else 0,
        )
        self.send(welcome=welcome)
        self._lease = app_pb2.Lease()
        self.send(lease=self.renewal())

    def send(self, **parts: Any) -> None:
        """Write one frame."""
        self.stream.send(app_pb2.SidecarFrame(**parts))

    def _accept(self) -> Attachment:
        attachment = Attachment(Ledger(self._last_id + 1), self.transcript, self._changed.set)
        self.arrivals.append(attachment)
        self.has_connected = True
        self._changed.set()
        return attachment

    # -- waiting

    async def expect(
        self, what: str, has_come: Callable[[], object], timeout_s: float | None = None
    ) -> None:
        """Wait for an answer. The timeout starts again whenever the worker answers anything."""
        timeout_s = timeout_s or self.options.timeout_s
        silent_s, answers, has_notified = 0.0, self._answers(), False
        while not self._holds(has_come, f" before {what}"):
            if silent_s >= timeout_s:
                raise NoAnswerError(f"the sidecar waited {timeout_s:g} s for {what}")
            if silent_s >= _NOTICE_AFTER_S and not has_notified:
                has_notified = True
                self._notify(f"waiting up to {timeout_s:g} s for {what}")
            silent_s += await self._step(silent_s)
            if answers != self._answers():
                silent_s, answers = 0.0, self._answers()

    async def watch(self, seconds: float, until: Callable[[], object] = lambda: False) -> bool:
        """Let time pass; return whether `until` has come true, which ends the wait early."""
        end_s = time.monotonic() + seconds
        while not self._holds(until, ""):
            if time.monotonic() >= end_s:
                return False
            await self._step(0.0, end_s - time.monotonic())
        return True

    async def catch_up(self) -> bool:
        """Give the worker time to act on the frames so far, and return whether it has read them.

        Its answer to a further `assign` shows that it has read them. No rule demands that answer
        while a handler runs or the lease is expired, so the wait is short and cannot fail.
        """
        epoch = self.new_epoch()
        self.send(assign=[self.assignment(epoch)])
        has_read = await self.watch(_CATCH_UP_S_MAX, lambda: epoch.started_s or epoch.is_released)
        await self.watch(_STEP_S)
        return has_read

    def _answers(self) -> int:
        return 0 if self._current is None else self._current.ledger.answers

    def _holds(self, condition: Callable[[], object], when: str) -> bool:
        """Return whether the condition holds; raise if the worker can no longer fulfil it."""
        stream = self._current
        if stream is not None and stream.violation is not None:
            raise stream.violation
        if condition():
            return True
        if stream is None:
            if (code := self.program.exit_code) is not None:
                how = f"exited with code {code}" if code >= 0 else f"was killed by signal {-code}"
                raise ViolationError(f"the worker {how}{when}")
        elif stream.has_ended:
            raise ViolationError(f"the worker ended its stream{when}")
        elif self.arrivals:
            harm = "The sidecar serves one stream, so each one replaces the other."
            raise ViolationError("the worker opened a second stream beside its first", harm)
        return False

    async def _step(self, waited_s: float, seconds: float = _STEP_S) -> float:
        """Renew the lease if that is due, wait for news, and return the time that counts.

        The lease grows with a long wait, so that it is never too short for a slow worker.
        """
        is_due = lease_clock_ms() - self._lease.written_boottime_ms >= _STEP_S * 1000
        if self._current is not None and self._renews and is_due:
            extra_s = max(0.0, waited_s - _LEASE_GROWS_AFTER_S)
            self.send(lease=self.renewal(self.lease_ms + int(extra_s * 1000)))
        began_s = time.monotonic()
        self._changed.clear()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(min(seconds, _STEP_S)):
                await self._changed.wait()
        return min(time.monotonic() - began_s, _COUNTED_STEP_S_MAX)

    # -- the lease

    def renewal(self, duration_ms: int = 0, *, is_last: bool = False) -> app_pb2.Lease:
        """Return a new lease for the next frame. Further ones follow, unless it `is_last`."""
        now_ms = lease_clock_ms()
        until_ms = max(self._lease.until_boottime_ms, now_ms + (duration_ms or self.lease_ms))
        self._lease = app_pb2.Lease(until_boottime_ms=until_ms, written_boottime_ms=now_ms)
        self._renews = not is_last
        return self._lease

    async def let_lease_expire(self) -> app_pb2.Lease:
        """Stop renewing the lease, and wait until it is over on any correctly converted clock.

        Returns a last renewal, which was not sent and has expired as well.
        """
        assert self.lease_ms == SHORT_LEASE_MS, "the check declares that it needs a short lease"
        last = self.renewal(is_last=True)
        left_s = (self._lease.until_boottime_ms - lease_clock_ms()) / 1000
        await self.watch(left_s + _EXPIRY_MARGIN_S + self.message_s)
        self.transcript.note(SIDECAR, "(the lease has expired)")
        return last

    # -- epochs

    def unused_partition(self) -> int:
        """Return a partition that this stream has not had, so that checks do not interfere."""
        used = {partition for partition, _ in self.stream.ledger.epochs}
        return min(set(range(PARTITIONS)) - used)

    def new_epoch(self, partition: int | None = None, modulus: int = PARTITIONS) -> Epoch:
        """Return the next epoch of a partition, or of an unused one, without assigning it.

        A child of a split counts together with its parent, so that it begins above it.
        """
        if partition is None:
            partition = self.unused_partition()
        number = self.options.first_epoch + self._epochs_used[partition % PARTITIONS]
        self._epochs_used[partition % PARTITIONS] += 1
        epoch = self.stream.ledger.epochs[partition, number] = Epoch(partition, number, modulus)
        return epoch

    def assignment(self, epoch: Epoch, **more: Any) -> app_pb2.Assign:
        return app_pb2.Assign(
            partition=epoch.partition, epoch=epoch.number, partitions=epoch.modulus, **more
        )

    def revocation(self, epoch: Epoch, within_ms: int = 0) -> app_pb2.Revoke:
        within_ms = within_ms or min(int(self.options.timeout_s * 1000), _MESSAGE_TIMEOUT_MS)
        return app_pb2.Revoke(partition=epoch.partition, epoch=epoch.number, within_ms=within_ms)

    def cancellation(self, epoch: Epoch) -> app_pb2.Cancel:
        epoch.is_cancelled = True
        return app_pb2.Cancel(partition=epoch.partition, epoch=epoch.number)

    async def assign(self, partition: int | None = None) -> Epoch:
        """Assign a partition, and wait for `started`. A load that fails is tried again."""
        for attempt in range(_LOAD_ATTEMPTS):
            await self.watch(0.1 * attempt)
            epoch = self.new_epoch(partition)
            self.send(assign=[self.assignment(epoch)])
            await self.loaded(epoch)
            if not epoch.is_released:
                break
            partition = epoch.partition
        await self.started(epoch)
        return epoch

    async def started(self, epoch: Epoch) -> None:
        """Wait for `started`. A worker may give a partition back, but then cannot be checked."""
        await self.loaded(epoch)
        if epoch.is_released:
            problem = f"the worker gave {epoch} back: {epoch.error or 'it named no error'}"
            raise UnusableError(problem, _FENCE_HINT)

    async def loaded(self, epoch: Epoch) -> None:
        """Wait until the worker has started the epoch or given it back."""
        await self.expect(f"`started` of {epoch}", lambda: epoch.started_s or epoch.is_released)

    async def released(self, *epochs: Epoch) -> None:
        for epoch in epochs:
            await self.expect(
                f"`released` of {epoch}", partial(lambda each: each.is_released, epoch)
            )

    # -- messages

    def key_of(self, epoch: Epoch) -> bytes:
        """Return a new key that belongs to the epoch's partition."""
        keys = (b"%s%d" % (self.options.key_prefix, number) for number in self._key_numbers)
        return next(k for k in keys if xxh3_64_intdigest(k) % epoch.modulus == epoch.partition)

    def slow_message(self) -> bytes:
        """Return the slow message; skip the check if there is none."""
        if self.options.slow_message is None:
            raise NotApplicableError("needs --slow-message")
        return self.options.slow_message

    def deliver(
        self,
        epoch: Epoch,
        payloads: Sequence[bytes],
        *,
        key: bytes | None = None,
        headers: bytes = b"",
        streamed: bool = False,
        timeout_ms: int = _MESSAGE_TIMEOUT_MS,
    ) -> list[Message]:
        """Deliver as many of the payloads as the credits allow, by default each with a new key."""
        ledger, sent = self.stream.ledger, list[Message]()
        unanswered = [message.epoch for message in ledger.messages.values() if message.is_open]
        room = min(
            self.hello.credits - len(unanswered),
            self.hello.partition_credits - unanswered.count(epoch),
        )
        assert room > 0, "a check waits for a credit before it delivers"
        frame, size_bytes = app_pb2.Deliver(), 0
        for payload in payloads[:room]:
            if size_bytes >= FRAME_BYTES_TARGET:
                self.send(deliver=frame)
                frame, size_bytes = app_pb2.Deliver(), 0
            self._last_id += 1
            window_bytes = WINDOW_BYTES if streamed else None
            sent.append(Message(self._last_id, epoch, time.monotonic(), window_bytes))
            ledger.messages[self._last_id] = sent[-1]
            if streamed:
                frame.streams.at.append(len(frame.id))
            if headers:
                frame.headers_at.append(len(frame.id))
                frame.headers.append(headers)
            frame.id.append(self._last_id)
            frame.partition.append(epoch.partition)
            frame.epoch.append(epoch.number)
            frame.key.append(self.key_of(epoch) if key is None else key)
            frame.payload.append(payload)
            frame.timeout_ms.append(timeout_ms)
            size_bytes += len(payload)
        self.send(deliver=frame)
        return sent

    async def answered(self, messages: Sequence[Message], why: str = "") -> None:
        """Wait until each message has a result, or its epoch is released."""
        for message in messages:
            what = f"the result of message {message.id}{why}"
            await self.expect(what, partial(lambda each: not each.is_open, message))

    async def run(self, epoch: Epoch, payload: bytes | None = None) -> float:
        """Have the worker handle a message successfully, and return how long that took."""
        payload = self.options.message if payload is None else payload
        [message] = self.deliver(epoch, [payload])
        await self.answered([message])
        if message.result is not None and message.result.is_refusal:
            # The short lease may have expired. That refusal is the subject of another check.
            self.send(lease=self.renewal(_USUAL_LEASE_MS))
            [message] = self.deliver(epoch, [payload])
            await self.answered([message])
        result = message.result
        if result is None:
            raise ViolationError(f"the worker released {epoch} without a result for its message")
        if result.error is None:
            return result.at_s - message.sent_s
        if result.is_transient_refusal:
            raise ViolationError(f"the worker has started {epoch}, but answers with {result}")
        raise UnusableError(
            f"the worker answered the message {payload[:80]!r} with {result}",
            f"Give messages and a --key-prefix that it accepts. {_FENCE_HINT}",
        )
