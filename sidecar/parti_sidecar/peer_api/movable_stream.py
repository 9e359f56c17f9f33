"""Moves a Forward stream to another connection, without losing or reordering a frame (G4).

The routers see one unbroken stream, so running calls and streamed replies continue. The old
connection serves until the next one is open. Then sending pauses for one round trip, while three
`StreamMove` messages cross the next connection:

1. The origin pauses, and says how many frames it has sent.
2. When the owner has received that many, it does the same.
3. When the origin has received that many, it confirms and switches. The owner follows.

Nothing more is sent on the old connection, so a quiet stream can leave a path that has failed. The
connections' own timeouts limit the pause. If the next one ends before the switch, the stream stays
where it is. If the current one ends, so does the stream.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from typing import Protocol

from parti_proto import peer_pb2
from parti_sidecar.rpc.decoding import decoded
from parti_sidecar.rpc.message_stream import Duplex
from parti_sidecar.rpc.stream_errors import StreamBrokenError


class FrameHandler(Protocol):
    """Consumes and produces the frames of a stream."""

    def received(self, body: bytes) -> None: ...

    def take(self) -> bytes | None: ...


@dataclass(slots=True)
class _Move:
    to: Duplex
    peer_has_sent: int | None = None
    is_paused: bool = False


class MovableStream:
    """One end of the stream, a `Duplex`. Only the origin passes `on_moved`."""

    def __init__(
        self, first: Duplex, token: bytes, on_moved: Callable[[], None] | None = None
    ) -> None:
        self.closed: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.token = token
        self._current = first
        self._on_moved = on_moved
        self._move: _Move | None = None
        self._count_due_on: Duplex | None = None
        self._sent = self._received = 0

    # -- Duplex

    def wake(self) -> None:
        self._current.wake()

    def flush(self) -> None:
        self._current.flush()

    async def all_read(self) -> None:
        """Wait until the peer has read all frames, also those that a move has held back."""
        asked = None
        while asked is not self._current or self._move is not None:
            asked = self._current
            await asked.all_read()

    def end(self, error: Exception) -> None:
        self._current.end(error)

    def finish(self) -> None:
        self._current.finish()

    def close(self) -> None:
        self._current.close()

    # -- called for each connection

    def move_to(self, connection: Duplex) -> None:
        """Begin a move to a connection that has just opened. Raises PartiError during another."""
        if self._move is not None:  # its confirmation may be on the way
            raise StreamBrokenError("the stream is still moving to another connection")
        self._move = _Move(connection)
        if self._on_moved is not None:
            self._pause(self._move)

    def take(self, connection: Duplex, handler: FrameHandler) -> bytes | None:
        """Return the next frame to send on this connection, or None if there is none now."""
        if connection is self._count_due_on:
            self._count_due_on = None
            return peer_pb2.StreamMove(frames_sent=self._sent).SerializeToString()
        if connection is not self._current or (self._move is not None and self._move.is_paused):
            return None
        body = handler.take()
        self._sent += body is not None
        return body

    def received(self, connection: Duplex, body: bytes, handler: FrameHandler) -> None:
        """Handle a frame from this connection. Raises PartiError to end the connection."""
        if connection is self._current:
            self._received += 1
            handler.received(body)
        elif (move := self._move) is not None and connection is move.to:
            if move.is_paused and self._on_moved is None:  # the origin's confirmation
                self._switch(move).finish()
            else:
                move.peer_has_sent = decoded(peer_pb2.StreamMove, body).frames_sent
        if self._move is not None:
            self._advance(self._move)

    def ends_with(self, connection: Duplex) -> bool:
        """Handle the end of a connection, and return whether it is the end of the stream."""
        if is_current := connection is self._current:
            self.closed.set_result(None)
        if is_current or (self._move is not None and connection is self._move.to):
            self._abandon_move()
        return is_current

    def _advance(self, move: _Move) -> None:
        if move.peer_has_sent is None or self._received < move.peer_has_sent:
            return
        if self._received > move.peer_has_sent:  # the peer has lost the next connection
            self._abandon_move()
        elif self._on_moved is None:
            self._pause(move)
        else:
            self._count_due_on = move.to
            self._switch(move)
            self._on_moved()

    def _pause(self, move: _Move) -> None:
        move.is_paused, self._count_due_on = True, move.to
        move.to.wake()

    def _switch(self, move: _Move) -> Duplex:
        """Continue on the next connection, and return the old one."""
        old, self._current, self._move = self._current, move.to, None
        self.wake()
        return old

    def _abandon_move(self) -> None:
        move, self._move = self._move, None
        if move is not None:
            move.to.close()
            self.wake()
