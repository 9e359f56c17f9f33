"""`parti.v1.PeerStreams`: the incoming streams and tunnels of members, as gRPC calls."""

import logging
from functools import partial

from msgspec.structs import replace

from parti_common.logs import event
from parti_common.streams.sockets import tune
from parti_http2 import statuses
from parti_http2.errors import StatusError
from parti_http2.requests import Request
from parti_http2.stream import Stream
from parti_proto import peer_pb2
from parti_shard.errors import Executed, Failure, MalformedFrameError, PartiError, Reason
from parti_sidecar.peer_api.dialling import HELLO_KEY, STREAM_LIMITS, STREAM_PATHS
from parti_sidecar.peer_api.inbound_streams import RPC_OF_KIND, Members
from parti_sidecar.peer_api.relay import Relay
from parti_sidecar.rpc.decoding import decoded
from parti_sidecar.rpc.dialled_call import GREETING_KEY
from parti_sidecar.rpc.http2_server import AcceptedConnection, Http2Server
from parti_sidecar.rpc.message_stream import MessageStream
from parti_sidecar.rpc.socket_errors import TO_MEMBERS
from parti_sidecar.rpc.socket_listener import InboundStream, OpenStreams
from parti_sidecar.rpc.status import INTERNAL_TEXT, status_of

log = logging.getLogger(__name__)

_BUG = Failure(Reason.INTERNAL, Executed.UNKNOWN, INTERNAL_TEXT)


def add_peer_streams(
    server: Http2Server, members: Members, relay: Relay, streams: OpenStreams
) -> None:
    """Serve the streams on the server. `streams` limits their number and ends them at a stop."""
    for kind, path in STREAM_PATHS.items():
        server.add_stream(path, partial(_MemberCall, members, relay, streams, kind))


class _MemberCall(MessageStream):
    """The server's end of one stream."""

    def __init__(  # the server passes the last three
        self,
        members: Members,
        relay: Relay,
        streams: OpenStreams,
        kind: peer_pb2.StreamKind,
        carrier: AcceptedConnection,
        stream: Stream,
        request: Request,
    ) -> None:
        super().__init__(carrier, stream, request.encoding)
        self._members = members
        self._relay = relay
        self._streams = streams
        self._kind = kind
        self._request = request
        self._accepted_on = carrier
        self._inbound: InboundStream | None = None
        self._served = False  # a received message may have been executed
        self._begun = members.meter.begin(RPC_OF_KIND[kind])

    def received(self, data: bytes, *, ended: bool) -> None:
        """Decide on the call at its start, handle its messages, and end it at a half-close."""
        if self._inbound is None:
            try:
                self._accept()
            except StatusError as invalid:
                self.end(MalformedFrameError(invalid.text))
            except Exception as error:  # noqa: BLE001  # reported in the status
                self.end(error)
        super().received(data, ended=ended)
        if ended:
            self.finish()

    def _accept(self) -> None:
        """Check the handshake and send the head of the response. Raises if the call is refused."""
        self._streams.add(self)
        hello = decoded(
            peer_pb2.StreamHello, statuses.binary_value(self._request.metadata, HELLO_KEY)
        )
        hello.kind = self._kind
        is_tunnel = self._kind == peer_pb2.STREAM_KIND_TUNNEL
        inbound = (self._relay if is_tunnel else self._members).accept(hello, self)
        self._inbound = inbound
        carrier, greeting = self._accepted_on, inbound.greeting()
        carrier.lasting_streams += 1
        head = statuses.response_head(200, [(GREETING_KEY, greeting)] if greeting else [])
        carrier.connection.send_headers(self._stream, head)
        carrier.connection.limits = STREAM_LIMITS
        tune(carrier.transport, TO_MEMBERS.unconfirmed_ms)
        self._open = True
        self.wake()  # send any output produced during the acceptance

    def _take(self) -> bytes | None:
        assert self._inbound is not None
        return self._inbound.take()

    def _handle(self, message: bytes) -> None:
        assert self._inbound is not None
        self._inbound.received(message)
        self._served = self._inbound.executes

    def _ended(self, error: Exception | None) -> None:
        carrier, head = self._accepted_on, statuses.response_head(200)
        if self._inbound is not None:
            carrier.lasting_streams -= 1
            head = b""
            try:
                self._inbound.close()
            except Exception as bug:  # noqa: BLE001  # logged below
                error = bug
        status, outcome = statuses.trailers(statuses.OK), ""
        if error is not None:
            failure = self._failure_of(error)
            code, text, details = status_of(failure)
            status, outcome = statuses.trailers(code.value[0], text, details), failure.reason.name
        carrier.connection.end(self._stream, head + status)
        carrier.forget(self._stream)
        self._members.meter.finish(RPC_OF_KIND[self._kind], self._begun, outcome)
        self.closed.set_result(None)

    def _failure_of(self, error: Exception) -> Failure:
        """Return the failure to send; a bug is logged, and its text is not sent."""
        if not isinstance(error, PartiError):
            self._members.meter.bugs += 1
            rpc = RPC_OF_KIND[self._kind]
            event(log, "stream failed", level=logging.ERROR, error=error, rpc=rpc)
            return _BUG
        if self._served and error.failure.executed is Executed.NO:
            return replace(error.failure, executed=Executed.UNKNOWN)  # earlier messages have run
        return error.failure
