"""The messages between a sidecar and its gateway process.

Both run the same version on the same machine, so the format may change freely, and all times are
readings of their common lease clock.
"""

import msgspec

from parti_gateway.packets import packet


class Settings(msgspec.Struct, frozen=True, kw_only=True):
    """The gateway's settings, passed on its command line."""

    routes: str  # as JSON
    server_host: str = ""  # empty if this member has no server, as in a sender
    server_port: int = 0
    server_socket: str = ""
    finish_ms: int = 5_000
    wait_ms: int = 10_000
    extra_wait_ms: int = 0  # only for an owner, and not for a place at the server
    evict_path: str = ""
    partitions_path: str = ""
    requests_max: int = 0  # 0 for no limit
    requests_per_key_max: int = 0  # 0 for no limit
    traces: bool = False
    speaks_grpc: bool = False  # clients and the server use gRPC, and `evict_path` names a method

    @property
    def owner_wait_ms(self) -> int:
        """How long a request waits for an owner."""
        return self.wait_ms + self.extra_wait_ms


class _Message(msgspec.Struct, frozen=True, tag=True, array_like=True):
    """The base of all messages."""


# -- from the sidecar


class Identity(_Message, frozen=True):
    """The identity that links are checked against."""

    cluster_id: str
    incarnation: int
    member: int


class TableRows(_Message, frozen=True):
    """Changed rows of the table as (partition, holder, owner, epoch), and all open sessions.

    `holder` is the partition that holds the row's keys, which differs during a split. `owner` is 0
    unless the partition admits requests.
    """

    partitions: int
    rows: list[tuple[int, int, int, int]]
    sessions: dict[int, int]  # by member
    names: dict[int, str] = {}  # by member; only for the access log


class Lease(_Message, frozen=True):
    """The end of this member's lease."""

    until_ms: int


class Start(_Message, frozen=True):
    """The order to admit requests under this epoch."""

    partition: int
    epoch: int


class Revoke(_Message, frozen=True):
    """The order to stop admitting and close the epoch's connections; `Closed` confirms it.

    The move began at `since_ms`. Connections that are still open at `until_ms` are reset. A request
    that has not become a stream may last until `requests_until_ms`, if that is later.
    """

    partition: int
    epoch: int
    since_ms: int
    until_ms: int
    requests_until_ms: int = 0


class Confined(_Message, frozen=True):
    """This member's confined partitions, with the error for requests that are not admitted."""

    errors: dict[int, str]


class Located(_Message, frozen=True):
    """The answer to `Locate`: the member's link address, or port 0 if it is unavailable."""

    member: int
    host: str
    port: int
    error: str = ""  # why the member could not be asked


class Reroute(_Message, frozen=True):
    """The order to locate a member again for new requests: a detour to it has begun or ended."""

    member: int


class Draining(_Message, frozen=True):
    """The order to keep no connection alive, because this member's server will stop soon."""

    is_draining: bool = True  # False withdraws the order


class Leave(_Message, frozen=True):
    """The order to finish the clients' requests, because this member stops; `Left` confirms it."""

    until_ms: int  # when the remaining requests are ended


class Measure(_Message, frozen=True):
    """The order to send `Measured` now, and to measure until the next such order."""

    continues: bool = True  # False ends the measuring, without a reply


# -- from the gateway


class Closed(_Message, frozen=True):
    """The epoch has no connection left. The last one closed at `used_ms`; 0 if it had none."""

    partition: int
    epoch: int
    used_ms: int


class Locate(_Message, frozen=True):
    """The request for a member's link address."""

    member: int


class LinkFailed(_Message, frozen=True):
    """The link to a member has broken or could not be opened, so it may need a detour."""

    member: int


class Busy(_Message, frozen=True):
    """All partitions that have a long response running."""

    partitions: frozenset[int]


class ServerGone(_Message, frozen=True):
    """The server has refused a connection."""


class BrokeOff(_Message, frozen=True):
    """The server has broken off a request of this partition, as it does when it dies."""

    partition: int


class Left(_Message, frozen=True):
    """No client is being served any more, and the other gateways have closed their links."""


class Measured(_Message, frozen=True):
    """The traffic since the previous `Measure`. The three counts are exact."""

    sent: int  # requests of this gateway's clients that have a route
    delivered: int  # requests to this member's server, from clients of any gateway
    failed: dict[str, int]  # by reason
    samples: list[tuple[int, bytes, int]]  # partition, key or b"" if it is secret, and weight
    latencies: list[tuple[float, int]]  # seconds until the response began, and weight


class FinishedSpan(msgspec.Struct, frozen=True, array_like=True):
    """A span of a sampled request; `parent` is the `traceparent` that it continues."""

    name: str
    parent: str
    span_id: str
    start_unix_ns: int
    end_unix_ns: int
    attributes: dict[str, str | int]
    error: str


class Report(_Message, frozen=True):
    """Counts since the previous report, and current gauges. It also serves as a heartbeat."""

    duration_ms: int  # since the previous report
    requests: dict[tuple[str, str], int]  # by route and outcome
    cuts: dict[str, int]  # by reason
    bytes: dict[str, int]  # by direction
    connections: dict[str, int]  # a gauge, by kind
    waiting: int  # a gauge
    # By partition: the streams that have closed or are still open, and the time they were open.
    load: dict[int, tuple[int, int]]
    spans: list[FinishedSpan]
    spans_dropped: int
    responses: dict[tuple[str, str], int] = {}  # by route and code
    # By route: the counts of the buckets of `RESPONSE_BOUNDS_MS`, the count above them, the sum.
    waits: dict[str, list[int]] = {}
    log_lines_dropped: int = 0
    failing_links: dict[int, str] = {}  # by member, how the link to it fails
    shed: int = 0  # requests refused at the server's limit
    server_has_answered: bool = False
    # The server's answers to requests for its partitions, and those in which its handler failed.
    calls: int = 0
    failed_calls: int = 0
    failing_key_hashes: list[int] = []
    inconclusive_calls: int = 0  # answers that report overload or a timeout
    errors: int = 0  # of the `requests`, as in `Context.count_error`


Order = (
    Identity
    | TableRows
    | Lease
    | Start
    | Revoke
    | Confined
    | Located
    | Reroute
    | Draining
    | Leave
    | Measure
)
Notice = Closed | Locate | LinkFailed | Busy | ServerGone | BrokeOff | Left | Measured | Report

ORDERS: msgspec.msgpack.Decoder[Order] = msgspec.msgpack.Decoder(Order)
NOTICES: msgspec.msgpack.Decoder[Notice] = msgspec.msgpack.Decoder(Notice)


def encode(message: Order | Notice) -> bytes:
    """Return the packet for a message."""
    return packet(msgspec.msgpack.encode(message))
