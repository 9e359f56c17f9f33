"""Resumable, checksummed transfer of snapshots between members, in chunks.

A snapshot uses its own rate-limited connection, so that it never delays heartbeats. The receiver
keeps one partial snapshot per sender, and the sender asks for its length before each attempt. If
the final checksum does not match, the snapshot is dropped and the transfer starts again.
"""

import asyncio
import logging
from collections.abc import Iterator
from dataclasses import dataclass, field

import google_crc32c
import grpc
import grpc.aio
import msgspec

from parti_common.logs import event
from parti_common.net.backoff import Schedule
from parti_common.net.grpc_transport import Purpose
from parti_common.net.unary_calls import call_unary
from parti_common.untraced import untraced
from parti_proto import peer_pb2
from parti_raft.codec import decode_message
from parti_shard.errors import MalformedFrameError, PartiError, Reason, refuse
from parti_shard.ids import MemberId
from parti_shard.levels import FIRST_LEVEL
from parti_sidecar.peer_api.dialling import HANDSHAKE_MS
from parti_sidecar.peer_api.handshake import LocalPeer
from parti_sidecar.peer_api.member_calls import channel_to
from parti_sidecar.rpc.grpc_streams import StreamWriter
from parti_sidecar.rpc.status import failure_of, failure_of_call
from parti_sidecar.rpc.stream_errors import StreamBrokenError
from parti_sidecar.running.peers import PeerSidecar

log = logging.getLogger(__name__)

CHUNK_BYTES = 128 << 10
SNAPSHOT_BYTES_MAX = 256 << 20
BYTES_PER_SECOND_MAX = 64 << 20
OFFSET_TIMEOUT_MS = 3_000
REPLY_TIMEOUT_MS = 30_000  # the receiver verifies the snapshot before it replies
ATTEMPTS_MAX = 5
RETRY_FIRST_MS = 200

SNAPSHOT_METHOD = "/parti.v1.Peer/Snapshot"
OFFSET_METHOD = "/parti.v1.Peer/SnapshotOffset"


class SnapshotKey(msgspec.Struct, frozen=True):
    """Identifies a snapshot across transfer attempts."""

    index: int
    term: int
    size_bytes: int
    crc32c: int


@dataclass(slots=True)
class _Partial:
    key: SnapshotKey
    data: bytearray = field(default_factory=bytearray)
    crc32c: int = 0


class SnapshotReceiver:
    """The snapshots that are arriving; at most one per sender."""

    def __init__(self) -> None:
        self._partials: dict[MemberId, _Partial] = {}

    def offset(self, sender: MemberId, key: SnapshotKey) -> int:
        """Return the bytes received of this snapshot, dropping any other from the same sender."""
        if key.size_bytes > SNAPSHOT_BYTES_MAX:
            text = f"snapshot of {key.size_bytes} bytes, limit {SNAPSHOT_BYTES_MAX}"
            refuse(Reason.PAYLOAD_TOO_LARGE, text)
        partial = self._partials.get(sender)
        if partial is None or partial.key != key:
            self._partials[sender] = partial = _Partial(key)
        return len(partial.data)

    def begin(self, sender: MemberId, chunk: peer_pb2.SnapshotChunk) -> None:
        """Check that a stream's first chunk belongs to the snapshot announced through `offset`."""
        partial = self._partials.get(sender)
        if partial is None:
            raise MalformedFrameError("a snapshot begins by asking for its offset")
        if (chunk.size_bytes, chunk.crc32c) != (partial.key.size_bytes, partial.key.crc32c):
            raise MalformedFrameError("the snapshot is not the one whose offset was asked for")

    def add(self, sender: MemberId, chunk: peer_pb2.SnapshotChunk) -> bool:
        """Append a chunk and return whether the snapshot is complete."""
        partial = self._partials.get(sender)
        if partial is None or chunk.offset != len(partial.data):
            raise MalformedFrameError(f"offset {chunk.offset} does not continue the snapshot")
        data = chunk.data
        if len(partial.data) + len(data) > partial.key.size_bytes:
            raise MalformedFrameError("more data than size_bytes says")
        partial.data += data
        partial.crc32c = google_crc32c.extend(partial.crc32c, data)
        return len(partial.data) == partial.key.size_bytes

    def finish(self, sender: MemberId) -> bytes:
        """Remove and return the complete data. Raises MalformedFrameError on a checksum mismatch.

        Partial snapshots from other senders are dropped, because this one supersedes them.
        """
        partial = self._partials.pop(sender)
        if partial.crc32c != partial.key.crc32c:
            raise MalformedFrameError("the checksum of the snapshot does not match")
        self._partials.clear()
        return bytes(partial.data)


class SnapshotSender:
    """Sends one snapshot to one member, with a bounded number of attempts."""

    def __init__(self, sidecar: PeerSidecar, local: LocalPeer, to: MemberId) -> None:
        self._sidecar = sidecar
        self._local = local
        self._to = to
        self.attempts = 0

    async def send(self, message: bytes, data: bytes) -> bool:
        """Send the snapshot, retrying up to ATTEMPTS_MAX times; return whether it arrived."""
        snapshot = decode_message(message).snapshot
        assert snapshot is not None, "only a message with a snapshot is sent this way"
        key = SnapshotKey(snapshot.index, snapshot.term, len(data), google_crc32c.value(data))
        while self.attempts < ATTEMPTS_MAX:
            self.attempts += 1
            try:
                await self._attempt(key, message, data)
            except PartiError as error:
                reason = error.failure.reason.name
                event(
                    log,
                    "snapshot transfer failed",
                    level=logging.WARNING,
                    to_member=self._to,
                    reason=reason,
                    why=str(error),
                )
                self._sidecar.locator.detours.link_failed(self._to)
                schedule = Schedule(RETRY_FIRST_MS, RETRY_FIRST_MS << ATTEMPTS_MAX, (0.8, 1.2))
                await asyncio.sleep(schedule.pause_s(self.attempts))
            else:
                return True
        return False

    async def _attempt(self, key: SnapshotKey, message: bytes, data: bytes) -> None:
        address = await self._sidecar.locator.address_for_call(self._to, HANDSHAKE_MS / 1000)
        if not address:
            raise StreamBrokenError("the address of the receiver is not known")
        detours = self._sidecar.locator.detours
        connect_ms = max(HANDSHAKE_MS, detours.connect_ms(self._to))  # either side may lack CPU
        channel = await channel_to(self._sidecar, address, Purpose.SNAPSHOT, connect_ms)
        async with channel:
            offset = await self._ask_offset(channel, key)
            invoke = channel.stream_unary(
                SNAPSHOT_METHOD,
                request_serializer=peer_pb2.SnapshotChunk.SerializeToString,
                response_deserializer=peer_pb2.SnapshotReply.FromString,
            )
            call = untraced().run(invoke)  # a traced call accepts no `write` before its reply
            try:
                await self._stream(call, self._chunks(key, message, data, offset))
            except StreamBrokenError as error:
                if call.done():
                    raise PartiError(await failure_of_call(call)) from error
                raise
            finally:
                call.cancel()

    async def _ask_offset(self, channel: grpc.aio.Channel, key: SnapshotKey) -> int:
        request = peer_pb2.SnapshotOffsetRequest(
            handshake=self._local.handshake(self._to),
            index=key.index,
            term=key.term,
            size_bytes=key.size_bytes,
            crc32c=key.crc32c,
        )
        try:
            reply = await call_unary(
                channel,
                OFFSET_METHOD,
                request,
                peer_pb2.SnapshotOffsetReply,
                OFFSET_TIMEOUT_MS / 1000,
            )
        except grpc.aio.AioRpcError as error:
            raise PartiError(failure_of(error)) from error
        self._sidecar.peer_answered(self._to, reply.level or FIRST_LEVEL)
        offset: int = reply.offset
        return offset

    def _chunks(
        self, key: SnapshotKey, message: bytes, data: bytes, offset: int
    ) -> Iterator[peer_pb2.SnapshotChunk]:
        """Yield the chunks from `offset` on; at least one, even if no data remains."""
        chunk = peer_pb2.SnapshotChunk(
            handshake=self._local.handshake(self._to),
            message=message,
            size_bytes=key.size_bytes,
            crc32c=key.crc32c,
        )
        while True:
            chunk.offset = offset
            chunk.data = data[offset : offset + CHUNK_BYTES]
            yield chunk
            offset += CHUNK_BYTES
            if offset >= len(data):
                return
            chunk = peer_pb2.SnapshotChunk()

    async def _stream(
        self, call: grpc.aio.StreamUnaryCall, chunks: Iterator[peer_pb2.SnapshotChunk]
    ) -> None:
        loop = asyncio.get_running_loop()
        free_at = loop.time()

        async def paced_write(chunk: peer_pb2.SnapshotChunk) -> None:
            nonlocal free_at
            await call.write(chunk)
            free_at = max(free_at, loop.time()) + len(chunk.data) / BYTES_PER_SECOND_MAX
            await asyncio.sleep(free_at - loop.time())

        writer = StreamWriter(paced_write, lambda: next(chunks, None))
        await writer.run()
        try:
            await call.done_writing()
        except Exception as error:
            # gRPC raises private exception classes here.
            raise StreamBrokenError("the stream is closed") from error
        replying = asyncio.ensure_future(call.code())
        done, _ = await asyncio.wait({replying}, timeout=REPLY_TIMEOUT_MS / 1000)
        if not done:
            replying.cancel()
            raise StreamBrokenError(f"no reply to a snapshot within {REPLY_TIMEOUT_MS} ms")
        if replying.result() is not grpc.StatusCode.OK:
            raise PartiError(await failure_of_call(call))
