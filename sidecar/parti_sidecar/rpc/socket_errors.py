"""The sidecar's `Side` settings for frame streams: error conversion and timeouts."""

from parti_common.net.grpc_transport import KEEPALIVE_TIMEOUT_MS
from parti_common.streams.errors import Side
from parti_proto import errors_pb2
from parti_shard.errors import Executed, Failure, PartiError, Reason
from parti_sidecar.rpc.status import INTERNAL_TEXT, detail_of, failure_from

# How long an application may take to answer a ping. It is longer than for members, because an
# application's handlers may block its event loop.
APP_ANSWER_MS = 10_000


def _detail_of(error: Exception) -> errors_pb2.ErrorDetail:
    """Convert an error for the peer, hiding the text of unexpected exceptions."""
    if isinstance(error, PartiError):
        return detail_of(error.failure)
    return detail_of(Failure(Reason.INTERNAL, Executed.UNKNOWN, INTERNAL_TEXT))


def _error_from(detail: errors_pb2.ErrorDetail) -> PartiError:
    return PartiError(failure_from(detail))


TO_MEMBERS = Side(
    _detail_of, _error_from, answer_ms=KEEPALIVE_TIMEOUT_MS, unconfirmed_ms=KEEPALIVE_TIMEOUT_MS
)
TO_APPLICATIONS = Side(_detail_of, _error_from, answer_ms=APP_ANSWER_MS)
