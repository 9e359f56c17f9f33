"""What the router shows to those who measure or trace messages: whole frames, as they pass.

An observer decides nothing. The only thing it may change is the value of a header, for one of the
same length. Without observers a frame costs a look at an empty list.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Protocol

from parti_shard.errors import Failure
from parti_shard.messages.batches import ForwardBatch, SendBatch
from parti_shard.origin.lanes import Outgoing


class Observer(Protocol):
    """`kind` is CLIENT, INBOUND or WORKER; `stream` is the id of that stream or worker."""

    def entered(self, stream: int, batch: SendBatch, in_flight: Mapping[int, Outgoing]) -> None:
        """A client sent these, and none has left yet. Those not in flight were refused."""

    def passing(self, kind: str, stream: int, batch: ForwardBatch) -> None:
        """These come from an origin, not yet checked, or go to the worker."""

    def answered(
        self, kind: str, stream: int, ids: Sequence[int], failures: Mapping[int, Failure]
    ) -> None:
        """These have their outcome; `failures` is by position."""

    def abandoned(self, stream: int, client_id: int) -> None:
        """A client no longer waits for this message."""

    def closed(self, kind: str, stream: int) -> None:
        """Nothing more is answered on this stream."""
