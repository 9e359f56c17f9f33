"""What the owner's end of every stream has, whether it carries HTTP/1.1 or a gRPC call."""

from abc import ABC, abstractmethod
from typing import Protocol

from xxhash import xxh3_64_intdigest

from parti_gateway.context import Context, Counts
from parti_gateway.control import BrokeOff
from parti_gateway.http.refusals import RefusalError
from parti_gateway.limits import REPORT_MS, REPORTED_KEYS_MAX
from parti_gateway.links import frames
from parti_gateway.links.link import Link
from parti_gateway.meter import Meter
from parti_gateway.owner.gate import HeldEpoch


class OwnerEnd(ABC):
    """One stream at its owner. `held` is its epoch; None on a local route."""

    __slots__ = (
        "expires_ms",
        "held",
        "is_abandoned",
        "is_open",
        "is_tunnel",
        "key",
        "started_ms",
        "streaming_ms",
    )

    def __init__(self, key: bytes, held: HeldEpoch[OwnerEnd] | None) -> None:
        self.key = key
        self.held = held
        self.started_ms = 0  # 0 until admission
        self.streaming_ms = 0  # since when its response may be endless; 0 for an ordinary request
        self.expires_ms = 0  # 0 without a deadline
        self.is_abandoned = False  # its origin has reset it
        self.is_open = True
        self.is_tunnel = False

    def count_answer(self, counts: Counts, *, failed: bool, inconclusive: bool = False) -> None:
        """Count the server's answer, except on a local route. A partition stands in for no key."""
        if self.held is None:
            return
        counts.calls += 1
        if inconclusive:
            counts.inconclusive_calls += 1
        elif failed:
            counts.failed_calls += 1
            if len(counts.failing_key_hashes) < REPORTED_KEYS_MAX:
                key_hash = xxh3_64_intdigest(self.key) if self.key else self.held.partition
                counts.failing_key_hashes.add(key_hash)

    def report_break(self, context: Context) -> None:
        """Tell the sidecar that the server has broken this stream off, unless it knows already."""
        held, now_ms = self.held, context.now_ms()
        if held is not None and now_ms >= held.reports_break_ms:
            held.reports_break_ms = now_ms + REPORT_MS
            context.notify(BrokeOff(held.partition))

    def count_delivery(self, meter: Meter) -> None:
        """Count a request that the server gets now, unless it is an eviction or a preflight."""
        if self.key or self.held is None:
            meter.delivered += 1

    @abstractmethod
    def proceed(self) -> None:
        """Deliver the stream as soon as there is a connection to the server."""

    @abstractmethod
    def cut_at_ms(self, finish_ms: int) -> int:
        """Return when the stream is reset, now that its epoch is revoked."""

    @abstractmethod
    def wind_down(self) -> None:
        """React to a revocation."""

    @abstractmethod
    def refuse(self, final: RefusalError | None = None) -> None:
        """Return a request that has not been admitted; its origin repeats it unless `final`."""

    @abstractmethod
    def cut(self, reason: str, for_client: str = "OWNER_LOST") -> None:
        """Reset the stream and count the reason; refuse it if it has not been admitted."""


class EndsOwner(Protocol):
    """The owner, as all its ends use it."""

    context: Context
    responding: dict[OwnerEnd, None]  # admitted streams with a key, except tunnels; oldest first

    def answered(self, end: OwnerEnd) -> None:
        """Record that the response of a stream has begun."""

    def finished(self, end: OwnerEnd, now_ms: int) -> None:
        """Forget a stream that has closed."""


def send_refusal(link: Link, stream: int, final: RefusalError | None = None) -> None:
    """Refuse a stream. Its origin repeats the request, unless there is a `final` answer."""
    if final is None:
        link.send(stream, frames.REFUSE)
    else:
        link.send(stream, frames.REFUSE, final.status, f"{final.reason} {final.text}".encode())
