"""Hooks through which metrics and tracing see whole frames as they pass through the router.

An observer makes no decisions. It may only replace a header's value with one of the same length.
Without observers, the cost per frame is iterating over an empty list.
"""

from collections.abc import Mapping, Sequence
from typing import Protocol

from parti_shard.errors import Failure
from parti_shard.messages.batches import ForwardBatch, SendBatch
from parti_shard.origin.lanes import Outgoing


class Observer(Protocol):
    """Router callbacks. `kind` is CLIENT, INBOUND or WORKER; `stream` is that stream's id."""

    def entered(self, stream: int, batch: SendBatch, in_flight: Mapping[int, Outgoing]) -> None:
        """Observe a client's batch before it is sent. Messages not in `in_flight` were refused."""

    def passing(self, kind: str, stream: int, batch: ForwardBatch) -> None:
        """Observe a batch that arrives from an origin, still unchecked, or goes to the worker."""

    def answered(
        self, kind: str, stream: int, ids: Sequence[int], failures: Mapping[int, Failure]
    ) -> None:
        """Observe the outcomes of these messages. `failures` is keyed by position."""

    def abandoned(self, stream: int, client_id: int) -> None:
        """Note that a client no longer waits for this message."""

    def closed(self, kind: str, stream: int) -> None:
        """Note that the stream has closed and gets no more answers."""
