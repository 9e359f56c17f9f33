"""Runs a pure member state machine on the event loop and executes its effects.

A poll (one call of the member's `poll`) processes all input since the last one, so that it shares
one disk job and one frame per peer. Effects are executed in this order: jobs go to the storage
thread, outcomes to callers, frames to the peer links. Frames wait until the callers have run, so
that their next proposals share a frame with the commit notification; this halves the frames of a
busy cluster. No frame depends on a disk job of its own poll.

A frame with nothing but commit notices waits for the peer's next frame, or for NOTICE_WAIT_MS. A
client that writes one value after the other thus causes one frame per write and peer, not two.

Missed ticks are not replayed after a pause, which would fire several election timeouts at once.
"""

import asyncio
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Protocol

from parti_raft.codec import MalformedMessageError, decode_message, encode_message
from parti_raft.replica.values import PersistJob
from parti_raft.types import LogIndex, MemberId, Message, MessageType, Snapshot
from parti_shard.errors import MalformedFrameError, PartiError
from parti_shard.member.effects import Effects, PeerFrame
from parti_sidecar.running.links import Links
from parti_sidecar.storage.base import Storage, WriteBatch
from parti_sidecar.storage.writer import CommitStats, StorageWriter

NOTICE_WAIT_MS = 2
_NO_DATA = Snapshot()


class DrivenMember(Protocol):
    """The state machine that the engine drives; `now_ms` is the lease clock."""

    def tick(self, now_ms: int) -> None:
        """Advance the timers by one tick."""
        ...

    def receive(
        self, sender: MemberId, raft: Sequence[bytes], session: Sequence[bytes], now_ms: int
    ) -> None:
        """Handle one frame from a peer. Raises MalformedFrameError."""
        ...

    def receive_snapshot(self, message: Message) -> None:
        """Handle a complete snapshot message."""
        ...

    def persisted(self, job: PersistJob) -> None:
        """Record that a job is durable; jobs complete in order."""
        ...

    def poll(self, now_ms: int) -> Effects:
        """Process all pending input and return the resulting effects."""
        ...


class Timer(Protocol):
    """A scheduled callback."""

    def cancel(self) -> None:
        """Cancel the callback."""
        ...


class Loop(Protocol):
    """The part of an event loop that the engine uses; the simulator has its own implementation."""

    def call_soon(self, callback: Callable[..., object], *args: Any) -> Any:
        """Schedule the callback for the next loop iteration."""
        ...

    def call_soon_threadsafe(self, callback: Callable[..., object], *args: Any) -> Any:
        """Schedule the callback from another thread."""
        ...

    def call_later(self, delay: float, callback: Callable[..., object], *args: Any) -> Timer:
        """Schedule the callback after `delay` seconds."""
        ...

    def is_closed(self) -> bool:
        """Return whether the loop is closed."""
        ...


class Writer(Protocol):
    """Writes jobs to disk in order, without blocking the event loop."""

    def submit(self, batch: WriteBatch, token: PersistJob) -> None:
        """Queue the batch; `on_durable` gets its token when it is on disk."""
        ...

    def close(self) -> None:
        """Write the queued batches and stop."""
        ...


class OpenWriter(Protocol):
    """Starts the writer of a storage; the callbacks may come from another thread."""

    def __call__(
        self,
        storage: Storage,
        *,
        on_durable: Callable[[list[PersistJob]], None],
        on_failure: Callable[[Exception], None],
        on_commit: Callable[[CommitStats], None],
    ) -> Writer:
        """Return the started writer."""
        ...


class Engine:
    """Drives a member's ticks and polls. Only the simulator overrides `loop` and `open_writer`."""

    def __init__(  # noqa: PLR0913  # passed by keyword
        self,
        member: DrivenMember,
        storage: Storage,
        links: Links,
        *,
        clock: Callable[[], int],
        tick_ms: int,
        deliver: Callable[[Effects], None],
        fail: Callable[[BaseException], None],
        on_commit: Callable[[CommitStats], None],
        loop: Loop | None = None,
        open_writer: OpenWriter = StorageWriter,
    ) -> None:
        self._member = member
        self._links = links
        self._clock = clock
        self._tick_s = tick_ms / 1000
        self._deliver = deliver
        self._fail = fail
        self._loop: Loop = asyncio.get_running_loop() if loop is None else loop
        self._due = False
        self._frames: dict[MemberId, PeerFrame] = {}  # queued for `_send_frames`
        self._sending = False
        self._ended = False
        self._timer: Timer | None = None
        self._notice_timer: Timer | None = None  # set while frames with only notices wait
        self._writer = open_writer(
            storage,
            on_durable=lambda jobs: self._from_thread(self._durable, jobs),
            on_failure=lambda error: self._from_thread(self._disk_failed, error),
            on_commit=on_commit,
        )

    def start(self) -> None:
        """Start the tick timer and schedule the first processing of pending input."""
        self._timer = self._loop.call_later(self._tick_s, self._tick)
        self.touch()

    def stop(self) -> None:
        """Stop the tick timer and the processing of input."""
        self._ended = True
        if self._timer is not None:
            self._timer.cancel()

    def close(self) -> None:
        """Write the queued jobs and stop the storage thread; blocks until the disk is done."""
        self._writer.close()

    def touch(self) -> None:
        """Schedule a poll, which will process all input fed until then."""
        if not self._due:
            self._due = True
            self._loop.call_soon(self._poll)

    def feed(self, step: Callable[[], None]) -> None:
        """Run `step`, which passes external input to the member, and schedule a poll.

        PartiError means bad input and propagates; any other exception is a bug and fails the
        process.
        """
        if self._ended:
            return
        try:
            step()
        except PartiError:
            raise
        except Exception as error:  # noqa: BLE001 - as in `_guarded`
            self._end(error)
        self.touch()

    def _from_thread(self, callback: Callable[[Any], None], value: object) -> None:
        """Run the callback on the event loop, unless the loop has closed during shutdown."""
        if not self._loop.is_closed():
            self._loop.call_soon_threadsafe(callback, value)

    def _tick(self) -> None:
        if self._ended:
            return
        self._timer = self._loop.call_later(self._tick_s, self._tick)
        self._guarded(lambda: self._member.tick(self._clock()))
        self._poll()

    def _durable(self, jobs: list[PersistJob]) -> None:
        for job in jobs:
            if self._ended:
                return
            self._guarded(partial(self._member.persisted, job))
        self._poll()

    def _disk_failed(self, error: Exception) -> None:
        self._end(error)

    def _poll(self) -> None:
        self._due = False
        if not self._ended:
            self._guarded(self._run_poll)

    def _guarded(self, step: Callable[[], None]) -> None:
        """Run `step` and fail the process on any exception, because the state may be
        inconsistent.
        """
        try:
            step()
        except Exception as error:  # noqa: BLE001  # any exception is fatal
            self._end(error)

    def _end(self, reason: Exception) -> None:
        """Stop all polls, so that nothing more is sent, and fail the process."""
        self._ended = True
        self._fail(reason)

    def _run_poll(self) -> None:
        effects = self._member.poll(self._clock())
        for job in effects.jobs:
            batch = WriteBatch(
                job.hard_state, job.entries, job.snapshot, job.compact_to, effects.level
            )
            self._writer.submit(batch, job)
        self._deliver(effects)
        for message in effects.snapshots:
            self._send_snapshot(message)
        for member, frame in effects.frames.items():
            self._add_frame(member, frame)
        if effects.frames and not self._sending:
            self._sending = True
            self._loop.call_soon(self._send_frames)

    def _add_frame(self, member: MemberId, frame: PeerFrame) -> None:
        waiting = self._frames.setdefault(member, frame)
        if waiting is not frame:
            waiting.raft += frame.raft
            waiting.session += frame.session
            waiting.notices += frame.notices

    def _send_frames(self) -> None:
        """Send the queued frames, after one more poll if callers have made new requests."""
        if self._due:
            self._poll()
        self._sending = False
        frames, self._frames = self._frames, {}
        if self._ended:
            return
        for member, frame in frames.items():
            if frame.may_wait:
                self._frames[member] = frame
            else:
                self._links.send(member, frame.raft, frame.session)
        if self._frames and self._notice_timer is None:
            self._notice_timer = self._loop.call_later(NOTICE_WAIT_MS / 1000, self._send_notices)
        elif not self._frames and self._notice_timer is not None:
            self._notice_timer.cancel()
            self._notice_timer = None

    def _send_notices(self) -> None:
        self._notice_timer = None
        for frame in self._frames.values():
            frame.notices = 0
        self._send_frames()

    def _send_snapshot(self, message: Message) -> None:
        snapshot = message.snapshot
        assert snapshot is not None
        message.snapshot = Snapshot(snapshot.index, snapshot.term, snapshot.conf_state)
        self._links.send_snapshot(message.to, encode_message(message), snapshot.data)


def snapshot_head(data: bytes, sender: MemberId, me: MemberId) -> Message:
    """Decode and validate the Raft message of a snapshot. Raises MalformedFrameError."""
    try:
        head = decode_message(data)
    except MalformedMessageError as error:
        raise MalformedFrameError(str(error)) from error
    if head.type is not MessageType.SNAP:
        raise MalformedFrameError(f"a {head.type.name} message came as a snapshot")
    if (head.sender, head.to) != (sender, me):
        raise MalformedFrameError("the snapshot message has the wrong sender or recipient")
    return head


def with_data(message: Message, data: bytes) -> Message:
    """Return the snapshot message with its separately transferred data attached."""
    head = message.snapshot if message.snapshot is not None else _NO_DATA
    message.snapshot = Snapshot(LogIndex(head.index), head.term, head.conf_state, data)
    return message
