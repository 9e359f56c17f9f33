"""`POST /v1/send-many`: one message per line of JSON, and one result line for each, in order.

An invalid line fails the whole request before anything is sent, so the sender can correct it and
resend everything. Once the request is accepted, each message has its own outcome.
"""

import json
from functools import partial
from typing import Annotated

import msgspec

from parti_proto import app_pb2
from parti_server.http import queries
from parti_server.http.exchange import HttpRequest, HttpResponse, Respond, failure_fields
from parti_shard.errors import Failure, Reason, refuse
from parti_shard.ids import BY_KEY
from parti_shard.messages.outboxes import answer_dropped
from parti_sidecar.app_api.unary_sends import UnarySends
from parti_sidecar.app_api.unary_values import Outcome, SendRequest
from parti_sidecar.http_api.message_headers import from_http
from parti_sidecar.http_api.sending import EITHER_TARGET, TIMEOUT_MS_MAX

LINES_MAX = 4_096  # equals the router's limit of unanswered messages for all HTTP clients
ANSWER_BYTES_MAX = 32 << 20  # limit of replies buffered for incomplete batches, in total
# These headers describe the HTTP body, so they are not copied to the messages.
_BODY_HEADERS = ("content-type", "content-encoding")
_JSON = app_pb2.Headers(values={"content-type": "application/json"}).SerializeToString()


class _Line(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    key: str | int | None = None
    partition: Annotated[int, msgspec.Meta(ge=0, lt=BY_KEY)] | None = None
    data: msgspec.Raw = msgspec.field(default_factory=msgspec.Raw)
    data_base64: bytes | None = None
    headers: dict[str, str] | None = None


_read_line = msgspec.json.Decoder(_Line).decode
_read_text = msgspec.json.Decoder(str).decode


class Batches:
    """Serves `POST /v1/send-many`.

    `post` responds when every message has an outcome, or raises PartiError before sending any.
    """

    def __init__(self, sends: UnarySends) -> None:
        self._sends = sends
        self._answer_bytes = 0

    def post(self, request: HttpRequest, respond: Respond) -> None:
        messages = _messages(request)
        lines: dict[int, bytes] = {}

        def finish() -> None:
            body = b"".join([lines[position] for position in range(len(messages))])
            self._answer_bytes -= len(body)
            respond(HttpResponse(200, body, "application/x-ndjson"))

        def answer(position: int, outcome: Outcome | Failure) -> None:
            line = msgspec.json.encode(self._fields(messages[position], outcome)) + b"\n"
            lines[position] = line
            self._answer_bytes += len(line)
            if len(lines) == len(messages):
                finish()

        for position, message in enumerate(messages):
            self._sends.submit(message, partial(answer, position))
        if not messages:
            finish()

    def _fields(self, message: SendRequest, outcome: Outcome | Failure) -> object:
        if isinstance(outcome, Failure):
            return failure_fields(outcome)
        if self._answer_bytes > ANSWER_BYTES_MAX:
            return failure_fields(answer_dropped(len(outcome.payload), self._answer_bytes))
        ran_in = (
            self._sends.partition_of(message.key, outcome.epoch)
            if message.key
            else message.partition
        )
        try:
            return {"partition": ran_in, "epoch": outcome.epoch, "data": outcome.payload.decode()}
        except UnicodeDecodeError:
            return {"partition": ran_in, "epoch": outcome.epoch, "data_base64": outcome.payload}


def _messages(request: HttpRequest) -> list[SendRequest]:
    query = queries.parse_query(request.query)
    timeout_ms = queries.timeout_ms(query, TIMEOUT_MS_MAX)
    idempotent = queries.flag(query, "idempotent")
    shared = from_http({k: v for k, v in request.headers.items() if k not in _BODY_HEADERS})
    messages: list[SendRequest] = []
    for number, text in enumerate(_lines(request), 1):
        if not text.strip():
            continue
        if len(messages) == LINES_MAX:
            refuse(Reason.PAYLOAD_TOO_LARGE, f"more than {LINES_MAX} messages in one request")
        try:
            line = _read_line(text)
            partition, key = _target(line)
            payload, own = _content(line)
        except (msgspec.DecodeError, ValueError, RecursionError) as error:
            refuse(
                Reason.INVALID_ARGUMENT, f"line {number}: {_cause(text, error)}; nothing was sent"
            )
        messages.append(SendRequest(partition, key, payload, timeout_ms, shared + own, idempotent))
    return messages


def _cause(line: str, error: Exception) -> str:
    """Describe why a line is invalid, with a hint if the body looks like other JSON."""
    text = line.strip()
    if text.startswith("{") and text.endswith("}") and "trailing characters" not in str(error):
        return str(error)
    return f"{error}: send one object per line, not an array or indented JSON (`jq -c` converts)"


def _lines(request: HttpRequest) -> list[str]:
    body = request.body
    try:
        return body.decode(json.detect_encoding(body)).split("\n")
    except UnicodeDecodeError as error:
        text = f"the body is not {error.encoding} at byte {error.start}"
        if "content-encoding" in request.headers:
            text += ": send a batch uncompressed, without Content-Encoding"
        refuse(Reason.INVALID_ARGUMENT, text)


def _target(line: _Line) -> tuple[int, bytes]:
    if (line.key is None) == (line.partition is None):
        raise ValueError(EITHER_TARGET)
    return (BY_KEY, str(line.key).encode()) if line.partition is None else (line.partition, b"")


def _content(line: _Line) -> tuple[bytes, bytes]:
    """Return a line's payload and serialized headers; its own content type overrides JSON's."""
    headers = app_pb2.Headers(values=line.headers).SerializeToString() if line.headers else b""
    data = bytes(line.data)
    if data in (b"", b"null"):
        return line.data_base64 or b"", headers
    if line.data_base64 is not None:
        raise ValueError("give either data or data_base64")
    if data.startswith(b'"'):
        return _read_text(data).encode(), headers
    return data, _JSON + headers
