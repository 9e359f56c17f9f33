"""Tracks accepted connections and the certificate chains that authenticated them.

A connection outlives changes of certificate, CA and TLS mode. Members redial after a change; any
connection that remains after a grace period, and that the new settings reject, is closed.
"""

import socket
from contextlib import suppress
from typing import Final
from weakref import WeakKeyDictionary

from parti_sidecar.tls.reloading import Tls

PLAIN_CHAIN: Final[frozenset[bytes]] = frozenset()


class AcceptedConnections:
    """The connections of one listener. An entry disappears when its socket is garbage-collected."""

    def __init__(self) -> None:
        self._chains: WeakKeyDictionary[socket.socket, frozenset[bytes]] = WeakKeyDictionary()

    def add(self, sock: socket.socket, chain: frozenset[bytes]) -> None:
        """Record a connection's verified certificate chain; PLAIN_CHAIN for one without TLS."""
        self._chains[sock] = chain

    @property
    def plain(self) -> int:
        """The number of open connections without TLS."""
        return sum(chain is PLAIN_CHAIN for chain in self._chains.values())

    def close_rejected(self, tls: Tls) -> int:
        """Close the connections that the current TLS settings reject, and return their number."""
        anchors = tls.credentials.anchors
        rejected = [
            sock
            for sock, chain in self._chains.items()
            if not (tls.accepts_plain if chain is PLAIN_CHAIN else chain & anchors)
        ]
        for sock in rejected:
            del self._chains[sock]
            with suppress(OSError):  # already closed
                sock.shutdown(socket.SHUT_RDWR)
        return len(rejected)
