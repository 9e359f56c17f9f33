"""Divides the limit on open files among the kinds of connections.

Every connection uses a file descriptor, and a process that runs out cannot write a snapshot and
exits. If the limit stays low, fewer client connections are accepted, so that the disk and the other
members always have enough.
"""

import logging

from parti_common.logs import event
from parti_server.http.server import CONNECTIONS_MAX, LOCAL_CONNECTIONS_MAX
from parti_sidecar.config.connections import Connections
from parti_sidecar.tls.listener import UNAUTHENTICATED_MAX

# File descriptors reserved for the disk, logs, the event loop, gRPC's threads, the HTTP port, and
# links to about 20 other members.
FILES_RESERVED = 256
# A call through the TLS proxy uses the caller's connection and both ends of the inner one.
FILES_PER_PROXIED_CALL = 3
# each of the three TLS listeners may use 1/48 of the files for handshakes
UNAUTHENTICATED_PART = 48

_log = logging.getLogger(__name__)


def connections_for(files: int, client_streams_max: int, *, proxied: bool = False) -> Connections:
    """Return the connection limits that fit into `files`; warn if client streams are reduced."""
    room = files - min(FILES_RESERVED, files // 2)
    found = Connections.sharing(
        room, client_streams_max, files_per_call=FILES_PER_PROXIED_CALL if proxied else 1
    )
    if found.client_streams < client_streams_max:
        event(
            _log,
            "the open-file limit is low, so fewer clients are accepted: raise the hard limit",
            level=logging.WARNING,
            open_files_max=files,
            client_streams_max=found.client_streams,
        )
    return found


def http_connections_for(files: int, others: Connections) -> int:
    """Return the limit on local HTTP connections, which get the files that remain."""
    calls = (others.peer_calls + others.admin_calls) * FILES_PER_PROXIED_CALL
    taken = others.client_streams + others.client_calls + others.peer_streams + calls
    return max(CONNECTIONS_MAX, min(LOCAL_CONNECTIONS_MAX, files - FILES_RESERVED - taken))


def unauthenticated_for(files: int) -> int:
    """Return how many unauthenticated connections one TLS listener may hold."""
    return max(1, min(UNAUTHENTICATED_MAX, files // UNAUTHENTICATED_PART))
