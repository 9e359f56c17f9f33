"""`POST /v1/stream`: send one message, and answer with its chunks as server-sent events.

The status waits for the first chunk, so a refusal looks as it does on `/v1/send`. The last event,
`end` or `error`, gives the outcome.
"""

from parti_server.http import events, queries
from parti_server.http.exchange import HttpRequest, Pieces
from parti_shard.errors import PartiError
from parti_shard.limits import RouterLimits
from parti_sidecar.app_api.reply_stream import ReplyStream
from parti_sidecar.app_api.unary_sends import UnarySends
from parti_sidecar.app_api.unary_values import SendRequest
from parti_sidecar.http_api.message_headers import from_http
from parti_sidecar.http_api.sending import send_options

_LIMITS = RouterLimits()


def stream_timeout_ms(query: queries.Query) -> int:
    """Return the time for a whole stream. It may be long, because hanging up cancels a stream."""
    if "timeout_ms" not in query:
        return _LIMITS.default_timeout_ms
    return queries.timeout_ms(query, _LIMITS.timeout_ms_max)


async def stream_reply(sends: UnarySends, request: HttpRequest) -> Pieces:
    """Serve the route. Raises PartiError if the message fails before its first chunk."""
    partition, key, _, idempotent = send_options(request.query)
    timeout_ms = stream_timeout_ms(queries.parse_query(request.query))
    headers = from_http(request.headers)
    message = SendRequest(
        partition, key, request.body, timeout_ms, headers, idempotent, fullness=request.fullness
    )
    with ReplyStream(sends, message) as reply:
        chunks = await reply.read()
        yield events.opening(timeout_ms / 1000)
        try:
            while chunks:
                yield b"".join([_chunk_event(payload) for payload in chunks])
                chunks = await reply.read()
        except PartiError as error:
            yield events.error_event(error.failure)
            return
    ran_in = sends.partition_of(key, reply.epoch) if key else partition
    yield events.event({"partition": ran_in, "epoch": reply.epoch}, "end")


def _chunk_event(payload: bytes) -> bytes:
    try:
        return events.event({"data": payload.decode()})
    except UnicodeDecodeError:
        return events.event({"data_base64": payload})
