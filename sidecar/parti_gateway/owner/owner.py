"""Accepts streams from origins, and closes them when their epoch or the lease ends."""

import logging
from collections.abc import Callable
from typing import Final

from parti_common.logs import event
from parti_gateway.context import Context
from parti_gateway.control import Busy, Confined, Revoke, Start
from parti_gateway.deadlines import Deadlines
from parti_gateway.http.refusals import RefusalError, unavailable
from parti_gateway.http.routing import Hooks
from parti_gateway.limits import LINGER_MS, LONG_RESPONSE_MS
from parti_gateway.links import frames
from parti_gateway.links.link import Link, LocalLink
from parti_gateway.owner.delivery import Delivery
from parti_gateway.owner.ends import OwnerEnd, send_refusal
from parti_gateway.owner.evictions import Evictions
from parti_gateway.owner.gate import Gate, HeldEpoch
from parti_gateway.owner.grpc_delivery import GrpcDelivery
from parti_gateway.owner.grpc_pool import GrpcPool
from parti_gateway.owner.key_limit import KeyLimit
from parti_gateway.owner.pool import Pool
from parti_gateway.owner.server_limit import ServerLimit

WARN_AGAIN_MS: Final = 10_000  # the least time between two warnings of invalid responses

_log = logging.getLogger(__name__)


class Owner:
    """The owning half of a gateway. `read_orders` processes what the sidecar has already sent."""

    def __init__(self, context: Context, local: Link, read_orders: Callable[[], None]) -> None:
        self.context = context
        self.gate: Gate[OwnerEnd] = Gate()
        self.pool = Pool(context)
        self._calls = GrpcPool(context, self._check_lease)
        self._local_calls = GrpcPool(context, lambda: None)  # local routes need no lease
        self.responding: dict[OwnerEnd, None] = {}
        self.lingering: Deadlines[OwnerEnd] = Deadlines(LINGER_MS, lambda d: d.cut("close_timeout"))
        self.evictions = Evictions(context, local)
        self.streams = 0
        self.confined: dict[int, str] = {}  # as in `control.Confined`
        self._read_orders = read_orders
        self._evicts = bool(context.settings.evict_path)
        self._hooks = Hooks(context.settings.evict_path, context.settings.partitions_path)
        self._limits_keys = bool(context.settings.requests_per_key_max)
        self.key_limit = KeyLimit(context.settings.requests_per_key_max, self._start)
        self._limits_server = bool(context.settings.requests_max)
        self.server_limit = ServerLimit(context, self._deliver)
        self._load_taken_ms = self._warns_at_ms = 0
        self._busy: frozenset[int] = frozenset()

    def accept(self, link: Link, request: frames.Open) -> None:
        """Deliver a new stream, or refuse it. An owner never forwards."""
        held, is_local = None, request.partition == frames.LOCAL and isinstance(link, LocalLink)
        if self._hooks.prefixes and (is_local or _is_from_client(request)):
            try:
                self._check_hooks(request)
            except RefusalError as refusal:
                send_refusal(link, request.stream, refusal)
                return
        if not is_local:
            if self._has_lease():
                held = self.gate.admitting(request.partition, request.epoch)
            if held is None:
                error = self.confined.get(request.partition)
                final = None if error is None else unavailable("NO_WORKER", error)
                send_refusal(link, request.stream, final)
                return
        delivery: Delivery | GrpcDelivery
        if request.call is None:
            delivery = Delivery(self, link, request, held)
        else:
            pool = self._local_calls if is_local else self._calls
            delivery = GrpcDelivery(self, pool, link, request, held)
        link.ends[request.stream] = delivery
        self.streams += 1
        if held is not None:
            held.streams[delivery] = None
        if self._limits_keys and request.key:
            self.key_limit.admit(delivery, request.wait_ms, self.context.now_ms())
        else:
            self._start(delivery)

    def _start(self, delivery: OwnerEnd) -> None:
        if self._limits_server and delivery.key:
            self.server_limit.admit(delivery)
        else:
            self._deliver(delivery)

    def _deliver(self, delivery: OwnerEnd) -> None:
        if self._evicts and delivery.key:
            self.evictions.admit(delivery)
        else:
            delivery.proceed()

    def _check_hooks(self, request: frames.Open) -> None:
        if request.call is None:
            self._hooks.check(request.data, request.key)
        else:
            self._hooks.check_target(request.call.path)

    def answered(self, delivery: OwnerEnd) -> None:
        """Record that the response of a stream has begun."""
        if self._limits_server:
            self.server_limit.release(delivery)

    def finished(self, delivery: OwnerEnd, now_ms: int) -> None:
        """Forget a stream that has closed, and report its epoch if that has closed with it."""
        self.streams -= 1
        if self._limits_server:
            self.server_limit.release(delivery)
        if self._limits_keys and delivery.key:
            self.key_limit.finished(delivery)
        if delivery.is_tunnel:
            self.lingering.stop(delivery)
        held = delivery.held
        if held is None:
            return
        del held.streams[delivery]
        if delivery.started_ms:
            self.responding.pop(delivery, None)
            held.used_ms = now_ms
            held.finished += 1
            held.finished_ms += now_ms - max(delivery.started_ms, self._load_taken_ms)
        if self._evicts and delivery.key:
            self.evictions.finished(delivery)
        if held.revoke is not None:
            self._report_if_closed(held)

    def log_bad_response(self, why: str) -> None:
        """Log that the server has violated HTTP/1.1, unless that was logged a moment ago."""
        if (now_ms := self.context.now_ms()) >= self._warns_at_ms:
            self._warns_at_ms = now_ms + WARN_AGAIN_MS
            event(_log, "the server's response is invalid", level=logging.WARNING, why=why)

    def follow(self, order: Start | Revoke | Confined) -> None:
        """Carry out an order about this member's partitions."""
        if isinstance(order, Start):
            self.gate.start(order.partition, order.epoch)
        elif isinstance(order, Revoke):
            self.revoke(order)
        else:
            self.confined = order.errors

    def revoke(self, order: Revoke) -> None:
        """Stop admitting under an epoch, and begin to close its streams."""
        held = self.gate.revoke(order)
        if held is not None:
            self._cut_overdue(held, self.context.now_ms())
            for delivery in list(held.streams):
                delivery.wind_down()
            self._report_if_closed(held)

    def confirm_lease(self) -> None:
        """Reset all streams with a key, unless a renewal has arrived."""
        if not self._has_lease():
            self._calls.reset("lease_ended")
            for held in (*self.gate.held.values(), *self.gate.closing):
                for delivery in list(held.streams):
                    delivery.cut("lease_ended")

    def _check_lease(self) -> None:
        if self.context.now_ms() >= self.gate.live_until_ms:
            self.confirm_lease()

    def close(self) -> None:
        """Close the connections to the server."""
        self.pool.close()
        self._calls.close()
        self._local_calls.close()

    def _has_lease(self) -> bool:
        """Return whether the lease is live. A renewal may wait behind thousands of sockets."""
        if self.context.now_ms() >= self.gate.live_until_ms:
            self._read_orders()
            return self.context.now_ms() < self.gate.live_until_ms
        return True

    def tick(self, now_ms: int) -> None:
        """Apply the deadlines, and report which partitions have long responses."""
        if self.streams:
            self.confirm_lease()
        for held in list(self.gate.closing):
            self._cut_overdue(held, now_ms)
        for part in (self.lingering, self.pool, self._calls, self._local_calls, self.evictions):
            part.tick(now_ms)
        self.key_limit.tick(now_ms)
        self.server_limit.tick(now_ms)
        busy = set()
        for delivery in self.responding:
            if now_ms - delivery.started_ms < LONG_RESPONSE_MS:
                break
            assert delivery.held is not None
            busy.add(delivery.held.partition)
        if busy != self._busy:
            self._busy = frozenset(busy)
            self.context.notify(Busy(self._busy))

    def take_load(self, now_ms: int) -> dict[int, tuple[int, int]]:
        """Return, by partition, the number and open time of the streams since the last call."""
        since_ms, self._load_taken_ms, load = self._load_taken_ms, now_ms, {}
        for held in self.gate.held.values():
            if held.finished or held.streams:
                starts = [
                    max(each.started_ms, since_ms) for each in held.streams if each.started_ms
                ]
                open_ms = held.finished_ms + now_ms * len(starts) - sum(starts)
                load[held.partition] = held.finished + len(starts), open_ms
                held.finished = held.finished_ms = 0
        return load

    def _cut_overdue(self, held: HeldEpoch[OwnerEnd], now_ms: int) -> None:
        finish_ms = self.context.settings.finish_ms
        for each in list(held.streams):
            if now_ms >= each.cut_at_ms(finish_ms):
                each.cut("move")

    def _report_if_closed(self, held: HeldEpoch[OwnerEnd]) -> None:
        if (closed := self.gate.confirm_closed(held)) is not None:
            self.context.notify(closed)


def _is_from_client(request: frames.Open) -> bool:
    """Return False for an eviction. The only other request without a key is a CORS preflight."""
    return bool(request.key) or (request.call is None and request.data.startswith(b"OPTIONS "))
