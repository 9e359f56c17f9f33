"""Makes the server forget a key before the key's first request in each epoch (`evict_path`).

The DELETE, or the call of a gRPC method, travels as a stream on the local link, so it passes the
gate like any request.
"""

from collections import OrderedDict
from dataclasses import dataclass, field

from parti_common.formats.gateway_routes import KEY
from parti_gateway.context import Context
from parti_gateway.deadlines import Deadlines
from parti_gateway.http import calls
from parti_gateway.http.refusals import unavailable
from parti_gateway.limits import EVICTED_KEYS_MAX
from parti_gateway.links import frames
from parti_gateway.links.link import Link
from parti_gateway.owner.ends import OwnerEnd
from parti_http1_client.dialling import Endpoint
from parti_http2 import statuses
from parti_http2.messages import prefixed

_FAILED = "the server did not answer the eviction of the key with success or 'not found'"
_Name = tuple[int, int, bytes]  # partition, epoch and key


@dataclass(slots=True, eq=False)
class _Eviction:
    """The origin's end of one eviction, with the requests that wait for it."""

    evictions: Evictions
    link: Link
    name: _Name
    waiting: list[OwnerEnd] = field(default_factory=list)
    stream: int = 0
    status: int = 0

    def on_frame(self, kind: int, number: int, data: bytes) -> None:
        if kind in (frames.HEAD, frames.RESPONSE):
            self.status = number
        if kind in (frames.HEAD, frames.DATA):
            self.link.send(self.stream, frames.WINDOW, len(data))
        elif kind in (frames.RESPONSE, frames.END):
            self.evictions.settle(self, succeeded=self.status // 100 == 2 or self.status == 404)
        elif kind == frames.TRAILERS:
            self.evictions.settle(self, succeeded=number in (statuses.OK, statuses.NOT_FOUND))
        elif kind in (frames.REFUSE, frames.RESET):
            self.evictions.settle(self, succeeded=None)

    def on_link_lost(self) -> None:
        """Do nothing, because the local link is never lost."""

    def on_link_congestion(self) -> None:
        """Do nothing, because an eviction never blocks."""


class Evictions:
    """The keys that have been evicted in their current epoch."""

    def __init__(self, context: Context, link: Link) -> None:
        settings = context.settings
        self.keys_max = EVICTED_KEYS_MAX
        self._context = context
        self._link = link
        self._path = settings.evict_path.encode()
        self._host = Endpoint(settings.server_host, settings.server_port).authority.encode()
        self._running: dict[_Name, _Eviction] = {}
        self._deadlines: Deadlines[_Eviction] = Deadlines(settings.wait_ms, self._timed_out)
        # An evicted key is in exactly one of these. A key in use must not be evicted again.
        self._in_use: dict[_Name, set[OwnerEnd]] = {}
        self._idle: OrderedDict[_Name, None] = OrderedDict()

    def admit(self, delivery: OwnerEnd) -> None:
        """Let the request proceed once its key has been evicted."""
        name = _name_of(delivery)
        if name in self._idle or name in self._in_use:
            self._idle.pop(name, None)
            self._in_use.setdefault(name, set()).add(delivery)
            delivery.proceed()
            return
        if name not in self._running:
            self._running[name] = self._begin(name)
        self._running[name].waiting.append(delivery)

    def finished(self, delivery: OwnerEnd) -> None:
        """Record that a request has ended."""
        name = _name_of(delivery)
        users = self._in_use.get(name)
        if users is not None:
            users.discard(delivery)
            if not users:
                del self._in_use[name]
                self._remember(name)

    def tick(self, now_ms: int) -> None:
        """Fail the evictions that the server has not answered in time."""
        self._deadlines.tick(now_ms)

    def settle(self, eviction: _Eviction, *, succeeded: bool | None) -> None:
        """Pass on or refuse the waiting requests. With `succeeded` None, origins repeat them."""
        del self._running[eviction.name], self._link.ends[eviction.stream]
        self._deadlines.stop(eviction)
        if succeeded:
            self._idle[eviction.name] = None
        for delivery in eviction.waiting:
            if not succeeded:
                delivery.refuse(
                    None if succeeded is None else unavailable("HANDLER_FAILED", _FAILED)
                )
            elif delivery.is_open:
                self.admit(delivery)
        if eviction.name in self._idle:
            self._remember(eviction.name)

    def _remember(self, name: _Name) -> None:
        self._idle[name] = None
        while self._idle and len(self._idle) + len(self._in_use) > self.keys_max:
            self._idle.popitem(last=False)

    def _begin(self, name: _Name) -> _Eviction:
        eviction = _Eviction(self, self._link, name)
        eviction.stream = self._link.open(eviction, self._request(*name))
        self._deadlines.start(eviction, self._context.now_ms())
        return eviction

    def _request(self, partition: int, epoch: int, key: bytes) -> frames.Open:
        if self._context.settings.speaks_grpc:
            block = calls.start_of_call(self._path, self._host, b"application/grpc")
            call = frames.CallHead(
                self._path, block + calls.ownership_fields(key, partition, epoch), 0
            )
            return frames.Open(
                0, partition, epoch, b"", 0, prefixed(b""), is_complete=True, call=call
            )
        head = (
            b"DELETE %b HTTP/1.1\r\nHost: %b\r\nParti-Key: %b\r\nParti-Partition: %d\r\n"
            b"Parti-Epoch: %d\r\n\r\n"
        ) % (self._path.replace(KEY.encode(), key), self._host, key, partition, epoch)
        return frames.Open(0, partition, epoch, b"", 0, head, is_complete=True)

    def _timed_out(self, eviction: _Eviction) -> None:
        self._link.send(eviction.stream, frames.RESET)
        self.settle(eviction, succeeded=False)


def _name_of(delivery: OwnerEnd) -> _Name:
    assert delivery.held is not None, "a request with a key has an epoch"
    return delivery.held.partition, delivery.held.epoch, delivery.key
