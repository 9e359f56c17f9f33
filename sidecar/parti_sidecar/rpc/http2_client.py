"""A gRPC client for short calls, and for one bidirectional call that then keeps the connection.

The server accepts a bidirectional call by sending the head of its response; no message is sent
before that. Each step has a timeout, because a frozen process still accepts connections.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

from parti_common.net.pacing import patient_timeout
from parti_common.streams.dialled_stream import Dial
from parti_common.streams.frame_stream import LINGER_MS
from parti_http2 import statuses
from parti_http2.errors import StatusError
from parti_http2.limits import Limits
from parti_http2.messages import Inbox, send_message
from parti_http2.stream import DataReceived, Event, ResponseEnded, StreamReset
from parti_shard.errors import Executed, Failure, MalformedFrameError, PartiError, Reason
from parti_sidecar.rpc.dialled_call import CallOwner, ClientSocket, DialledCall
from parti_sidecar.rpc.status import failure_of_response
from parti_sidecar.rpc.stream_errors import StreamBrokenError


async def open_socket(dial: Dial, limits: Limits, timeout_s: float) -> ClientSocket:
    """Return a connection, which the caller must `abort` in the end. Raises PartiError."""
    socket = ClientSocket(limits)
    try:
        async with _handshake(timeout_s):
            await dial(lambda: socket)
    except BaseException:
        if socket.connected:  # uvloop closes it below TLS without notice, and would log a write
            socket.abort()
        raise
    return socket


async def is_answered(socket: ClientSocket, timeout_s: float) -> bool:
    """Return whether the server answers a ping; if it does not, the connection is closed."""
    answered = socket.loop.create_future()
    socket.ping(answered)
    try:
        with suppress(TimeoutError):
            async with patient_timeout(timeout_s):
                await asyncio.wait([answered, socket.closed], return_when="FIRST_COMPLETED")
    except asyncio.CancelledError:
        socket.abort()
        raise
    if not answered.done():
        socket.abort()
    return answered.done()


async def call_once(socket: ClientSocket, head: bytes, request: bytes, timeout_s: float) -> bytes:
    """Make a unary call and return its reply, which must be small. Raises PartiError."""
    connection, stream = socket.connection, socket.open_stream(head)
    inbox = Inbox(connection, socket.budget, stream, b"")
    ends: asyncio.Queue[Event] = asyncio.Queue()

    def handle(event: Event) -> None:
        if isinstance(event, DataReceived):
            inbox.feed(event.data, ended=event.ended)
        elif isinstance(event, ResponseEnded | StreamReset):
            ends.put_nowait(event)

    socket.attach(handle)
    try:
        send_message(connection, stream, request)
        connection.end(stream)
        inbox.open_window()
        async with patient_timeout(timeout_s):
            end = await ends.get()
        if not isinstance(end, ResponseEnded):
            raise StreamBrokenError(connection.close_reason or "the other side ended the call")
        if end.response.status() != statuses.OK:
            raise PartiError(failure_of_response(end.response))
        if (reply := inbox.next_message()) is None:
            raise MalformedFrameError("the response has no message")
    except TimeoutError:
        text = f"no answer within {timeout_s * 1000:.0f} ms"
        raise PartiError(Failure(Reason.DEADLINE_EXCEEDED, Executed.UNKNOWN, text)) from None
    except StatusError as invalid:
        raise MalformedFrameError(invalid.text) from None
    finally:
        socket.detach()
    return reply


async def run_call(owner: CallOwner, socket: ClientSocket, head: bytes, timeout_s: float) -> None:
    """Start the call with this request head, wait until it ends, and close the connection.

    Raises PartiError with the reason, or the exception from an owner's callback.
    """
    call = None
    try:
        async with _handshake(timeout_s) as handshake:
            call = DialledCall(owner, socket, head, handshake)
            await call.answered.wait()
        raise await asyncio.shield(call.outcome)
    finally:
        try:
            if call is not None:
                await _disconnect(call)
        finally:
            socket.abort()
            socket.detach()
            del call  # its outcome references this frame


@asynccontextmanager
async def _handshake(timeout_s: float) -> AsyncIterator[asyncio.Timeout]:
    """Limit the time of a step, and raise its failure as a StreamBrokenError."""
    try:
        async with patient_timeout(timeout_s) as timeout:
            yield timeout
    except TimeoutError as error:
        text = f"no answer to the handshake within {timeout_s * 1000:.0f} ms"
        raise StreamBrokenError(text) from error
    except OSError as error:
        raise StreamBrokenError(f"cannot connect: {str(error) or type(error).__name__}") from error


async def _disconnect(call: DialledCall) -> None:
    """End the call, and allow LINGER_MS for the last messages."""
    call.end(None)
    if not call.finishing:
        call.socket.close("")
    await asyncio.wait([call.closed], timeout=LINGER_MS / 1000)
