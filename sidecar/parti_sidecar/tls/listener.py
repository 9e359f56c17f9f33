"""One listener for TLS and plain callers alike, in front of a service.

The first byte of a connection tells which it is. Modes, reloads, names and counters are in this one
place, for streams and for gRPC, which stands behind it on a unix socket (`GrpcDoor`).

A handshake takes a millisecond or more of the event loop, and after an outage everybody comes at
once: so one begins in each turn of the loop, and leases are renewed in between.
"""

from __future__ import annotations

import asyncio
import select
import socket
import ssl
from collections import deque
from collections.abc import Callable
from typing import Final, cast

from parti_common.net.credentials import Caller, Role, caller_of, chain_of
from parti_sidecar.tls.connections import PLAIN_CHAIN, Guests
from parti_sidecar.tls.rejection_log import Complaints
from parti_sidecar.tls.reloading import Tls
from parti_sidecar.tls.stats import DoorStats

TLS_HANDSHAKE: Final = (
    b"\x16"  # the first byte of every TLS connection; no other protocol here has it
)
HANDSHAKE_S: Final = 5.0  # a stranger has so long, from connecting to the end of the handshake
STRANGERS_MAX: Final = 1_024  # connections that have not said who they are
ACCEPT_AGAIN_S: Final = 1.0  # after the process had no file left for another connection

PLAIN: Final = Caller("plain", Role.OPERATOR)  # as everybody is without TLS

Admit = Callable[[Caller], asyncio.Protocol]


class FrontDoor:
    """Accepts connections at a listening socket; `admit` gives the protocol for a known caller."""

    def __init__(
        self,
        listening: socket.socket,
        tls: Tls,
        stats: DoorStats,
        admit: Admit,
        least: Role = Role.READER,
        *,
        strangers_max: int = STRANGERS_MAX,
    ) -> None:
        self._strangers_max = strangers_max
        self._least = least  # who has a lower role does not get in at all
        self._listening = listening
        self._tls = tls
        self._stats = stats
        self._admit = admit
        self._loop = asyncio.get_running_loop()
        self._strangers: dict[socket.socket, asyncio.TimerHandle] = {}
        self._hellos: deque[socket.socket] = deque()  # strangers that wait for their handshake
        self._meeting: set[asyncio.Task[None]] = set()
        self._complaints = Complaints()
        self._rest: asyncio.TimerHandle | None = None
        self.guests = Guests()
        self.for_members = least >= Role.MEMBER
        listening.setblocking(False)
        self._loop.add_reader(listening, self._accept)

    async def stop(self) -> None:
        """Accept nobody more, and send those away who have not come in yet."""
        if self._rest is not None:
            self._rest.cancel()
        self._loop.remove_reader(self._listening)
        self._listening.close()
        for stranger in list(self._strangers):
            self._send_away(stranger, "")
        for task in self._meeting:
            task.cancel()
        await asyncio.gather(*self._meeting, return_exceptions=True)

    def _accept(self) -> None:
        try:
            stranger, _ = self._listening.accept()
        except (BlockingIOError, ConnectionAbortedError):
            return
        except OSError as error:  # out of files: the socket would call again at once, for ever
            self._loop.remove_reader(self._listening)
            self._rest = self._loop.call_later(
                ACCEPT_AGAIN_S, self._loop.add_reader, self._listening, self._accept
            )
            self._refuse("", "files", str(error))
            return
        stranger.setblocking(False)
        late = self._loop.call_later(HANDSHAKE_S, self._send_away, stranger, "silent")
        self._strangers[stranger] = late
        self._loop.add_reader(stranger, self._look_at, stranger)
        if len(self._strangers) + len(self._meeting) > self._strangers_max:
            # The one that has been silent longest goes, so that idle ones shut no member out.
            spoken = set(self._hellos)
            self._send_away(next(each for each in self._strangers if each not in spoken), "crowded")

    def _look_at(self, stranger: socket.socket) -> None:
        """The first byte is there, or the end."""
        try:
            first = stranger.recv(1, socket.MSG_PEEK)
        except BlockingIOError:
            return
        except OSError:
            first = b""
        if not first:
            self._send_away(stranger, "")
        elif first != TLS_HANDSHAKE and not self._tls.takes_plain:
            self._send_away(stranger, "plain")
        elif first != TLS_HANDSHAKE:
            self._let_in(stranger, encrypted=False)
        else:
            self._loop.remove_reader(stranger)
            self._strangers[stranger].cancel()
            late = self._loop.call_later(HANDSHAKE_S, self._send_away, stranger, "crowded")
            self._strangers[stranger] = late
            self._hellos.append(stranger)
            if len(self._hellos) == 1:
                self._loop.call_soon(self._next_hello)

    def _next_hello(self) -> None:
        stranger = self._hellos.popleft()
        if self._hellos:
            self._loop.call_soon(self._next_hello)
        if stranger in self._strangers and _has_left(stranger):
            self._send_away(stranger, "")
        elif stranger in self._strangers:
            self._let_in(stranger, encrypted=True)

    def _let_in(self, stranger: socket.socket, *, encrypted: bool) -> None:
        self._loop.remove_reader(stranger)
        self._strangers.pop(stranger).cancel()
        task = self._loop.create_task(self._meet(stranger, encrypted=encrypted))
        self._meeting.add(task)
        task.add_done_callback(self._meeting.discard)

    async def _meet(self, stranger: socket.socket, *, encrypted: bool) -> None:
        address = _address_of(stranger)
        credentials = self._tls.credentials
        guest = _Guest(self._admit, credentials.cluster, self._least, encrypted=encrypted)
        try:
            if encrypted:
                await self._loop.connect_accepted_socket(
                    lambda: guest,
                    stranger,
                    ssl=credentials.server,
                    ssl_handshake_timeout=HANDSHAKE_S,
                )
            else:
                await self._loop.connect_accepted_socket(lambda: guest, stranger)
        except (OSError, TimeoutError) as error:  # ssl.SSLError is an OSError
            stranger.close()
            self._refuse(address, "handshake", _cause(error))
            return
        if guest.refused:
            text = f"{guest.refused} is no {self._least.name.lower()} of {credentials.cluster}"
            self._refuse(address, "role", text)
        else:
            self.guests.add(stranger, guest.chain)
            self._stats.admitted["tls" if encrypted else "plain"] += 1

    def _send_away(self, stranger: socket.socket, reason: str) -> None:
        self._loop.remove_reader(stranger)
        self._strangers.pop(stranger).cancel()
        address = _address_of(stranger)
        stranger.close()
        if reason:
            self._refuse(address, reason, _WORDS.get(reason, reason))

    def _refuse(self, address: str, reason: str, text: str) -> None:
        self._stats.refused[reason] += 1
        self._complaints.say(address, reason, text)


_WORDS: Final = {
    "plain": "it speaks without TLS, which this cluster requires",
    "silent": f"it said nothing for {HANDSHAKE_S:g} s",
    "crowded": "too many connections have not said yet who they are",
}


class _Guest(asyncio.Protocol):
    """Stands in until the caller is known, and hands the connection over."""

    def __init__(self, admit: Admit, cluster: str, least: Role, *, encrypted: bool) -> None:
        self._admit = admit
        self._least = least
        self._cluster = cluster
        self._encrypted = encrypted
        self.refused = ""
        self.chain = PLAIN_CHAIN

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        transport = cast("asyncio.Transport", transport)  # uvloop's for TLS has no such class
        caller = PLAIN
        if self._encrypted:
            connection = transport.get_extra_info("ssl_object")
            caller = caller_of(connection.getpeercert(), self._cluster)
            self.chain = chain_of(connection)
            if caller.role is None or caller.role < self._least:
                self.refused = caller.name or "a certificate without a name"
                transport.abort()
                return
        protocol = self._admit(caller)
        transport.set_protocol(protocol)
        protocol.connection_made(transport)


def _has_left(stranger: socket.socket) -> bool:
    """Whether he has given up meanwhile; only Linux tells."""
    left = getattr(select, "POLLRDHUP", 0)
    asking = select.poll()
    asking.register(stranger, left)
    return bool(asking.poll(0))


def _cause(error: Exception) -> str:
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"its certificate is refused: {error.verify_message}"
    if isinstance(error, ConnectionError):
        return "it hung up: does it trust the certificate of this member?"
    return str(error) or type(error).__name__


def _address_of(stranger: socket.socket) -> str:
    """Without the port, which is another one each time."""
    try:
        return str(stranger.getpeername()[0])
    except (OSError, IndexError):
        return ""
