"""The client of one bidirectional gRPC call on a connection of its own.

The server accepts the call by sending the head of its response; no message is sent before that. One
timeout covers connecting and the acceptance, because a frozen process still accepts connections.
"""

from __future__ import annotations

import asyncio

from parti_common.streams.dialled_stream import Dial
from parti_common.streams.frame_stream import LINGER_MS
from parti_http2.limits import Limits
from parti_sidecar.rpc.dialled_call import CallOwner, DialledCall
from parti_sidecar.rpc.grpc_streams import StreamBrokenError


async def run_call(
    owner: CallOwner, dial: Dial, head: bytes, limits: Limits, *, handshake_ms: int
) -> None:
    """Connect, start the call with this request head, and wait until it ends.

    Raises PartiError with the reason, or the exception from an owner's callback.
    """
    handshake = asyncio.timeout(handshake_ms / 1000)
    call = DialledCall(owner, head, limits, handshake)
    try:
        try:
            async with handshake:
                await _connect(call, dial)
                await call.answered.wait()
        except TimeoutError as error:
            text = f"no answer to the handshake within {handshake_ms} ms"
            raise StreamBrokenError(text) from error
        except OSError as error:
            raise StreamBrokenError(f"cannot connect: {error}") from error
        raise await asyncio.shield(call.outcome)
    finally:
        try:
            await _disconnect(call)
        finally:
            call.socket.detach()
            del call  # its outcome references this frame


async def _connect(call: DialledCall, dial: Dial) -> None:
    """Dial; if that is cancelled, abort the socket, so that nothing more is written to it.

    uvloop then closes the socket below TLS without notice, and logs a write as a fatal error.
    """
    try:
        await dial(lambda: call.socket)
    except asyncio.CancelledError:
        if call.socket.connected:
            call.socket.abort()
        raise


async def _disconnect(call: DialledCall) -> None:
    """End the call and close the socket, allowing LINGER_MS for the last messages."""
    call.end(None)
    if not call.socket.connected:
        return
    try:
        if not call.finishing:
            call.socket.close("")
        # uvloop does not call `connection_lost` if the connection attempt was cancelled.
        await asyncio.wait([call.closed], timeout=LINGER_MS / 1000)
    finally:
        call.socket.abort()
