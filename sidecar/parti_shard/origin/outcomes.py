"""Complete a client's message: deliver its outcome and remove it from the in-flight state."""

from msgspec.structs import replace

from parti_shard.errors import Executed, Failure, Reason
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

    def fail(
        self, message: Outgoing, failure: Failure, epoch: int = NO_EPOCH, *, timed_out: bool = False
    ) -> None:
        """Fail the message, with an unknown outcome if an earlier attempt may have run.

        `timed_out` counts it as a timeout, whatever reason the client gets.
        """
        if message.uncertain and failure.executed is Executed.NO:
            failure = replace(failure, executed=Executed.UNKNOWN)
        self.finish(message)
        counted = (
            Reason.DEADLINE_EXCEEDED if timed_out else _counted_reason(message.flow, failure.reason)
        )
        self._core.stats.fail(counted)
        if counted is Reason.CANCELLED:
            failure = replace(failure, routine=True)
        client = message.client
        client.outbox.fail(message.client_id, Epoch(epoch), failure)
        self._core.dirty[client.destination] = None


def _counted_reason(flow: Flow | None, reason: Reason) -> Reason:
    """Return the reason for the metrics, in which CANCELLED is the usual end of a stream.

    A subscription lasts until its reader leaves, its entity moves or its timeout passes. In the
    last two cases, the reader subscribes again.
    """
    if flow is None:  # a Go worker answers CANCELLED when the deadline interrupts its handler
        return Reason.DEADLINE_EXCEEDED if reason is Reason.CANCELLED else reason
    if flow.is_subscription and reason is Reason.DEADLINE_EXCEEDED:
        return Reason.CANCELLED
    return reason
