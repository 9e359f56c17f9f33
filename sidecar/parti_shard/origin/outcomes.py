"""Complete a client's message: deliver its outcome and remove it from the in-flight state."""

from __future__ import annotations

from msgspec.structs import replace

from parti_shard.errors import Executed, Failure
from parti_shard.ids import NO_EPOCH, Epoch
from parti_shard.messages.arrival import Flow
from parti_shard.messages.context import Core
from parti_shard.origin.lanes import DONE, ClientStream, Outgoing


class Outcomes:
    """Completes messages. The hot path for successes is inlined in `origin.py`."""

    __slots__ = ("_core",)

    def __init__(self, core: Core) -> None:
        self._core = core

    def finish(self, message: Outgoing) -> None:
        assert message.state != DONE, f"two outcomes for message {message.seq}"
        message.state = DONE
        client = message.client
        client.in_flight_bytes -= message.size_bytes
        del client.in_flight[message.client_id]
        del message.timer[message]
        if client.held is not None:
            client.held.ended(message)
        if message.flow is not None:
            self.stream_ended(client, message.flow)

    def stream_ended(self, client: ClientStream, flow: Flow) -> None:
        self._core.stats.streams_open -= 1
        if flow.relayed:
            client.streaming -= 1

    def fail(self, message: Outgoing, failure: Failure, epoch: int = NO_EPOCH) -> None:
        """Fail the message, with an unknown outcome if an earlier attempt may have run."""
        if message.uncertain and failure.executed is Executed.NO:
            failure = replace(failure, executed=Executed.UNKNOWN)
        self.finish(message)
        self._core.stats.fail(failure.reason)
        client = message.client
        client.outbox.fail(message.client_id, Epoch(epoch), failure)
        self._core.dirty[client.destination] = None
