"""Send single messages: `POST /v1/send`, and the query-only shortcut `GET /send`.

The router resolves every message by its deadline, so a request needs no timer here.
"""

from functools import lru_cache
from http import HTTPStatus

from parti_server.http import queries
from parti_server.http.exchange import (
    BINARY,
    HttpRequest,
    HttpResponse,
    Respond,
    failure_response,
    json_response,
)
from parti_shard.errors import Failure, Reason, refuse
from parti_shard.ids import BY_KEY
from parti_sidecar.app_api.unary_sends import UnarySends
from parti_sidecar.app_api.unary_values import Outcome, SendRequest
from parti_sidecar.http_api.message_headers import from_http

# The longest timeout: a request counts against the limits until then, even if its client has left.
TIMEOUT_MS_MAX = 300_000
EITHER_TARGET = "give either key or partition"


class Sending:
    """The send handlers. Each responds later, or raises PartiError before anything is sent."""

    def __init__(self, sends: UnarySends) -> None:
        self._sends = sends

    def post(self, request: HttpRequest, respond: Respond) -> None:
        partition, key, timeout_ms, idempotent = send_options(request.query)

        def answer(outcome: Outcome | Failure) -> None:
            if isinstance(outcome, Failure):
                respond(failure_response(outcome))
                return
            ran_in = self._sends.partition_of(key, outcome.epoch) if key else partition
            routing = (("parti-epoch", str(outcome.epoch)), ("parti-partition", str(ran_in)))
            respond(HttpResponse(200, outcome.payload, BINARY, routing))

        headers = from_http(request.headers)
        message = SendRequest(
            partition, key, request.body, timeout_ms, headers, idempotent, fullness=request.fullness
        )
        self._sends.submit(message, answer)

    def get(self, request: HttpRequest, respond: Respond) -> None:
        query = queries.parse_query(request.query)
        queries.required(query, "partition")
        partition, key, timeout_ms, idempotent = send_options(request.query)

        def answer(outcome: Outcome | Failure) -> None:
            if isinstance(outcome, Failure):
                respond(failure_response(outcome))
                return
            text = outcome.payload.decode(errors="backslashreplace")
            body = {"partition": partition, "epoch": outcome.epoch, "message": text}
            respond(json_response(HTTPStatus.OK, body))

        payload = queries.as_bytes(query.get("message", ""))
        message = SendRequest(
            partition, key, payload, timeout_ms, idempotent=idempotent, fullness=request.fullness
        )
        self._sends.submit(message, answer)


@lru_cache(128)
def send_options(text: str) -> tuple[int, bytes, int, bool]:
    """Parse a query string into partition, key, timeout and the idempotent flag."""
    query = queries.parse_query(text)
    if ("key" in query) == ("partition" in query):
        refuse(Reason.INVALID_ARGUMENT, EITHER_TARGET)
    partition = BY_KEY if "key" in query else queries.number(query["partition"], "partition")
    if "partition" in query and partition == BY_KEY:
        refuse(Reason.BAD_PARTITION, f"there is no partition {partition}")
    return (
        partition,
        queries.as_bytes(query.get("key", "")),
        queries.timeout_ms(query, TIMEOUT_MS_MAX),
        queries.flag(query, "idempotent"),
    )
