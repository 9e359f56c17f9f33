"""Sends each request to its owner's link, or holds it until there is an owner."""

from typing import Final, Protocol

from parti_common.net.backoff import Schedule
from parti_gateway.context import Context
from parti_gateway.http.refusals import RefusalError, unavailable
from parti_gateway.limits import WAITING_FEW, WAITING_MAX, WAITING_RESERVE
from parti_gateway.links.frames import LOCAL
from parti_gateway.links.link import Link
from parti_gateway.links.network import Network
from parti_gateway.links.outbound import OutboundLinks
from parti_gateway.origin.copies import Copies
from parti_gateway.origin.table import Table

RETRIES: Final = Schedule(20, 320)


def backoff_ms(attempts: int) -> int:
    """Return the pause before a request is sent again, after this many earlier repeats."""
    return RETRIES.step_ms(attempts)


class Routable(Protocol):
    """A request that needs an owner."""

    key: bytes  # empty on a local route
    features: int  # those that its link must have; it waits for an owner that has them
    began_ms: int
    deadline_ms: int
    # After a refusal, the request waits until `retry_ms`, unless its key gets another epoch.
    epoch: int
    retry_ms: int

    def send_on(self, link: Link, partition: int, epoch: int, wait_ms: int) -> None:
        """Open a stream for the request, with the `wait_ms` of `Open`."""

    def fail(self, refusal: RefusalError) -> None:
        """Answer the client with an error."""


class Dispatcher:
    """Routes requests by the table. `waiting` has those that cannot be sent now, oldest first."""

    def __init__(self, context: Context, network: Network, local: Link) -> None:
        self.table = Table()
        self.links = OutboundLinks(context, network, self.retry_waiting)
        self.waiting: dict[Routable, None] = {}
        self.copies = Copies()
        self._context = context
        self._local = local
        self._counts: dict[tuple[int, int], int] = {}  # by `_awaited`; reset at each retry

    def route(self, request: Routable, now_ms: int) -> None:
        """Send the request, hold it, or fail it if too many are waiting."""
        if self._send(request, now_ms):
            return
        if len(self.waiting) < WAITING_MAX or self._fits_reserve(request):
            self.waiting[request] = None
        else:
            text = f"{WAITING_MAX} requests are already waiting for an owner"
            request.fail(unavailable("OVERLOADED", text))

    def _fits_reserve(self, request: Routable) -> bool:
        """Return whether a request may wait although others have filled the queue (G6)."""
        counts = self._counts
        if len(self.waiting) >= WAITING_MAX + WAITING_RESERVE:
            return False
        for each in [request] if counts else [*self.waiting, request]:
            awaited = self._awaited(each)
            counts[awaited] = counts.get(awaited, 0) + 1
        return counts[self._awaited(request)] <= WAITING_FEW

    def _awaited(self, request: Routable) -> tuple[int, int]:
        """Return the owner that a request waits for, or 0 and its partition if there is none."""
        partition, owner, _ = self.table.find(request.key)
        return owner, 0 if owner else partition

    def retry_waiting(self) -> None:
        """Send the waiting requests that have an owner now, and fail the overdue ones."""
        now_ms = self._context.now_ms()
        self._counts.clear()
        for request in list(self.waiting):
            if now_ms >= request.deadline_ms:
                text = f"no owner accepted the request in {self._context.settings.owner_wait_ms} ms"
                request.fail(unavailable("DEADLINE_EXCEEDED", text))
            elif self._send(request, now_ms):
                del self.waiting[request]

    def _send(self, request: Routable, now_ms: int) -> bool:
        link: Link | None = self._local
        partition, owner, epoch = self.table.find(request.key) if request.key else (LOCAL, 0, 0)
        if now_ms < request.retry_ms and epoch == request.epoch:
            return False
        if request.key:
            link = self.links.up.get(owner)
        if link is None:
            if owner:
                self.links.want(owner, now_ms)
            return False
        if request.features & ~link.features:
            return False
        wait_ms = max(request.deadline_ms - now_ms, 1) if now_ms > request.began_ms else 0
        request.send_on(link, partition, epoch, wait_ms)
        return True
