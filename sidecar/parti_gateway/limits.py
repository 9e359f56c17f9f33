"""The gateway's fixed limits and timeouts."""

from typing import Final

CLIENTS_MAX: Final = 10_000  # connections and gRPC calls
CALLS_PER_CONNECTION_MAX: Final = 1_024
WAITING_MAX: Final = 4_096  # requests that wait for an owner, for their key, or for the server
# Further requests that may wait for owners or partitions for which fewer than `WAITING_FEW` wait.
WAITING_RESERVE: Final = 512
WAITING_FEW: Final = 64
BUFFERED_BYTES_MAX: Final = 128 << 20  # over all connections; beyond it, the slowest is reset
UNCHECKED_BYTES_MAX: Final = 8 << 20  # received over links; beyond it, the buffers are checked
BURST_BYTES_MAX: Final = 8 << 20  # queued on a congested link; beyond it, all its streams pause
COPY_BYTES_MAX: Final = 5 << 20  # of a call that may be repeated; gRPC's default message is 4 MiB
COPIES_BYTES_MAX: Final = 32 << 20  # over all calls; beyond it, the oldest copy is dropped
EVICTED_KEYS_MAX: Final = 100_000
SPANS_MAX: Final = 2_048  # per report

KEY_BYTES_MAX: Final = 1 << 10
HEAD_BYTES_MAX: Final = 32 << 10
HEADERS_MAX: Final = 256
PARAMETERS_MAX: Final = 1_000  # in a query or cookie with the key; PHP and Express ignore more
RESPONSE_HEAD_BYTES_MAX: Final = 64 << 10
HELD_BYTES: Final = 64 << 10  # what an origin reads of a request before the owner has admitted it
SMALL_BYTES: Final = 4 << 10  # what a client may hold without counting against the total
WINDOW_BYTES: Final = 256 << 10  # per stream and direction
WINDOW_UPDATE_BYTES: Final = 64 << 10  # consumed bytes are acknowledged in steps of this size
WINDOW_LOW_BYTES: Final = 60_000  # a smaller HTTP/2 window is reopened; a short call never is

HEAD_MS: Final = 10_000  # for a complete request head
IDLE_MS: Final = 75_000  # between two requests
PING_AFTER_MS: Final = 60_000  # of silence on an HTTP/2 connection of a client
STALL_MS: Final = 60_000  # without progress in a request body, or in writing to a socket
TRICKLE_MS: Final = 1_000  # at `CLIENTS_MAX`, a body that pauses this long makes room
LINGER_MS: Final = 2_000  # for a peer to close its side after the gateway has closed its own
DISCARD_MS: Final = 30_000  # a refused client may go on sending this long, to then read its answer
LINKS_CLOSED_MS: Final = 5_000  # for other gateways to close their links to one that is leaving
CLOSE_MS: Final = 1_000  # for a WebSocket client to answer Close 1012
LEASE_MARGIN_MS: Final = 100  # the gateway treats the lease as ending this much earlier
LONG_RESPONSE_MS: Final = 100  # an older response makes an announced move wait
# The buckets of the time until a response begins.
RESPONSE_BOUNDS_MS: Final = (5, 10, 25, 50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 30_000)
TICK_MS: Final = 50
REPORT_MS: Final = 1_000
REPORTED_KEYS_MAX: Final = 1_024  # failing keys in one report
