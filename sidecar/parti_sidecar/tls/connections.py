"""The connections that a front door has let in, and on whose word.

A connection outlives the certificate and the CA that it was made with, and the mode. Members dial
anew by themselves when something changes; whoever is still here a while later, and would not be let
in now, is shown out.
"""

from __future__ import annotations

import socket
from contextlib import suppress
from typing import Final
from weakref import WeakKeyDictionary

from parti_sidecar.tls.reloading import Tls

PLAIN_CHAIN: Final[frozenset[bytes]] = frozenset()


class AcceptedConnections:
    """Those of one door. A connection that ends is forgotten with its socket."""

    def __init__(self) -> None:
        self._chains: WeakKeyDictionary[socket.socket, frozenset[bytes]] = WeakKeyDictionary()

    def add(self, sock: socket.socket, chain: frozenset[bytes]) -> None:
        """Keep in mind through which certificates it is trusted; PLAIN_CHAIN: it showed none."""
        self._chains[sock] = chain

    @property
    def plain(self) -> int:
        """How many are here without TLS."""
        return sum(chain is PLAIN_CHAIN for chain in self._chains.values())

    def close_rejected(self, tls: Tls) -> int:
        """End the connections that would not be let in now; gives their number."""
        anchors = tls.credentials.anchors
        rejected = [
            sock
            for sock, chain in self._chains.items()
            if not (tls.accepts_plain if chain is PLAIN_CHAIN else chain & anchors)
        ]
        for sock in rejected:
            del self._chains[sock]
            with suppress(OSError):  # it has ended just now
                sock.shutdown(socket.SHUT_RDWR)
        return len(rejected)
