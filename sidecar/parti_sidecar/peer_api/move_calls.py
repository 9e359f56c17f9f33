"""The peer calls of warm moves, `PushMemory` and `Prepare`: their caller and their handlers.

The calls to one member share a connection that carries nothing else, so that memory never delays
heartbeats. A failed call is not repeated: the partition is paused meanwhile, and can load cold.
"""

import asyncio
import logging
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from typing import Any
from weakref import WeakValueDictionary

import google_crc32c
import grpc.aio
from google.protobuf.empty_pb2 import Empty
from google.protobuf.message import Message

from parti_common.logs import event
from parti_common.net.grpc_transport import Purpose
from parti_common.net.unary_calls import call_unary
from parti_proto import peer_pb2
from parti_shard.errors import MalformedFrameError, PartiError, Reason, refuse
from parti_shard.ids import MemberId, PartitionId
from parti_shard.limits import PARTITIONS_MAX
from parti_shard.member.router import Router
from parti_shard.messages.batches import MemoryPiece
from parti_shard.owner.memory import FORMAT_CHARACTERS_MAX, is_format
from parti_shard.owner.outgoing_memory import Transfer
from parti_shard.owner.preparations import PrepareCall
from parti_sidecar.peer_api.dialling import HANDSHAKE_MS
from parti_sidecar.peer_api.handshake import LocalPeer
from parti_sidecar.peer_api.member_calls import channel_to
from parti_sidecar.rpc.status import failure_of
from parti_sidecar.running.peers import PeerSidecar
from parti_sidecar.running.sidecar import NOT_READY

PUSH_METHOD = "/parti.v1.Peer/PushMemory"
PREPARE_METHOD = "/parti.v1.Peer/Prepare"
PIECE_BYTES = 1 << 20
PIECE_TIMEOUT_S = 3.0  # a target that is slower is probably frozen, and the partition is paused
PREPARE_TIMEOUT_S = 3_600.0  # the longest patience; the end of the move cancels the call earlier
LINGER_S = 1.0  # how long a connection stays open for the next move

Spawn = Callable[[Coroutine[Any, Any, None], str], asyncio.Task[None]]

_log = logging.getLogger(__name__)


@dataclass(slots=True)
class _Shared:
    """A channel to one member, and the number of calls that use it."""

    channel: grpc.aio.Channel
    users: int = 0


class MoveCalls:
    """Runs the calls that the router's `warm.calls()` lists, and reports their ends."""

    def __init__(
        self, sidecar: PeerSidecar, router: Router, local: LocalPeer, spawn: Spawn
    ) -> None:
        self._spawn = spawn
        self._sidecar = sidecar
        self._router = router
        self._local = local
        self._running: dict[Transfer | PrepareCall, asyncio.Task[None]] = {}
        self._tasks: set[asyncio.Task[None]] = set()  # includes those that are being cancelled
        # Many moves to one member begin at once, and need only one handshake.
        self._locating: WeakValueDictionary[MemberId, asyncio.Lock] = WeakValueDictionary()
        self._channels: dict[MemberId, _Shared] = {}

    def review(self) -> None:
        """Start the calls that are new, and cancel those that were withdrawn."""
        wanted = dict.fromkeys(self._router.warm.calls())
        for call in [call for call in self._running if call not in wanted]:
            self._running.pop(call).cancel()
        for call in wanted:
            if call not in self._running:
                self._running[call] = task = self._spawn(self._run(call), "call of a warm move")
                self._tasks.add(task)
                task.add_done_callback(self._tasks.discard)

    async def close(self) -> None:
        """Cancel all calls and wait until they have ended."""
        for task in self._tasks:
            task.cancel()
        if self._tasks:
            await asyncio.wait(self._tasks)

    async def _run(self, call: Transfer | PrepareCall) -> None:
        try:
            async with self._channel(call.target) as channel:
                if isinstance(call, Transfer):
                    await self._push(channel, call)
                else:
                    await self._prepare(channel, call)
                self._ended(call, ok=True)
        except PartiError as error:
            what = "memory transfer" if isinstance(call, Transfer) else "call to prepare"
            peer = f"{call.target:016x}"
            event(_log, f"{what} failed", level=logging.WARNING, peer=peer, why=str(error))
            if error.failure.reason is Reason.CONNECTION_LOST:
                self._sidecar.locator.detours.link_failed(call.target)
            self._ended(call, ok=False)

    def _ended(self, call: Transfer | PrepareCall, *, ok: bool) -> None:
        self._running.pop(call, None)
        self._router.move_call_ended(call, self._sidecar.now_ms(), ok=ok)
        self._sidecar.settle()

    async def _push(self, channel: grpc.aio.Channel, transfer: Transfer) -> None:
        memory = transfer.memory
        for offset in range(0, max(memory.size_bytes, 1), PIECE_BYTES):
            data = memory.piece(offset, PIECE_BYTES).data
            request = peer_pb2.PushMemoryRequest(
                handshake=self._local.handshake(transfer.target),
                partition=memory.partition,
                epoch=memory.epoch,
                format=memory.format,
                size_bytes=memory.size_bytes,
                offset=offset,
                data=data,
                crc32c=google_crc32c.value(data),
            )
            await _call(channel, PUSH_METHOD, request, PIECE_TIMEOUT_S)

    async def _prepare(self, channel: grpc.aio.Channel, call: PrepareCall) -> None:
        request = peer_pb2.PrepareRequest(
            handshake=self._local.handshake(call.target),
            partition=call.partition,
            table_index=call.table_index,
        )
        await _call(channel, PREPARE_METHOD, request, PREPARE_TIMEOUT_S)

    async def _open_channel(self, member: MemberId) -> grpc.aio.Channel:
        locator = self._sidecar.locator
        if not (address := await locator.address_for_call(member, HANDSHAKE_MS / 1000)):
            refuse(Reason.UNKNOWN_MEMBER, "the member's address is not known here")
        connect_ms = locator.detours.connect_ms(member)
        return await channel_to(self._sidecar, address, Purpose.SNAPSHOT, connect_ms)

    @asynccontextmanager
    async def _channel(self, member: MemberId) -> AsyncIterator[grpc.aio.Channel]:
        """Share one channel among the concurrent calls to a member; the last one closes it.

        A call that succeeded keeps the channel open for `LINGER_S`.
        """
        async with self._locating.setdefault(member, asyncio.Lock()):
            if member not in self._channels:
                self._channels[member] = _Shared(await self._open_channel(member))
        shared = self._channels[member]
        shared.users += 1
        try:
            yield shared.channel
            await asyncio.sleep(LINGER_S)
        finally:
            shared.users -= 1
            if not shared.users:
                del self._channels[member]
                await shared.channel.close()


async def _call(channel: grpc.aio.Channel, method: str, request: Message, timeout_s: float) -> None:
    """Make a unary call whose reply is empty. Raises PartiError if it fails."""
    try:
        await call_unary(channel, method, request, Empty, timeout_s)
    except grpc.aio.AioRpcError as error:
        raise PartiError(failure_of(error)) from error


def receive_memory(sidecar: PeerSidecar, request: peer_pb2.PushMemoryRequest) -> None:
    """Store a piece of memory from an accepted peer. Raises PartiError if it is refused."""
    data = request.data
    if google_crc32c.value(data) != request.crc32c:
        raise MalformedFrameError(f"wrong checksum in the memory of partition {request.partition}")
    if request.partition >= PARTITIONS_MAX:
        raise MalformedFrameError(f"invalid partition {request.partition}")
    if not is_format(request.format):
        raise MalformedFrameError(f"invalid format {request.format[:FORMAT_CHARACTERS_MAX]!r}")
    piece = MemoryPiece(
        request.partition, request.epoch, request.size_bytes, request.offset, data, request.format
    )
    _router_of(sidecar).warm.receive(piece, sidecar.now_ms())


async def prepare_worker(sidecar: PeerSidecar, request: peer_pb2.PrepareRequest) -> None:
    """Wait until this member's worker has prepared the partition, or the move is off."""
    done = asyncio.Event()
    _router_of(sidecar).warm.prepare(PartitionId(request.partition), request.table_index, done.set)
    sidecar.settle()
    with suppress(TimeoutError):
        async with asyncio.timeout(PREPARE_TIMEOUT_S):
            await done.wait()


def _router_of(sidecar: PeerSidecar) -> Router:
    if sidecar.router is None:
        raise PartiError(NOT_READY)
    return sidecar.router
