"""Reads a request of the call route, and builds the message that an entity worker expects."""

import json
from functools import lru_cache
from typing import Final
from urllib.parse import unquote

import msgspec
from msgspec import Raw

from parti_common.clocks import wall_clock_unix_ms
from parti_common.formats.entity_calls import CANCEL_SUFFIX, ROUTE_HEADER, random_call_id
from parti_proto import app_pb2
from parti_server.http import queries
from parti_server.http.exchange import HttpRequest
from parti_shard.errors import Reason, refuse
from parti_shard.messages.shared_calls import DEPTH_MAX
from parti_sidecar.http_api.entities.values import EntityCall, Envelope
from parti_sidecar.http_api.message_headers import from_http
from parti_sidecar.http_api.sending import TIMEOUT_MS_MAX

PATH: Final = "/v1/entities/"
ID_HEADER: Final = "parti-call-id"
TIMEOUT_MS: Final = 30_000
ID_BYTES_MAX: Final = 256

_PARAMETERS: Final = frozenset({"key", "id", "timeout_ms", "depth", "generated"})
_MARK: Final = app_pb2.Headers(values={ROUTE_HEADER: "1"}).SerializeToString()
_arguments: Final = msgspec.json.Decoder(list[Raw] | dict[str, Raw]).decode


def read_call(request: HttpRequest, *, stream: bool = False) -> EntityCall | None:
    """Return the call, or None if the path is not `{Kind}/{method}`. Raises PartiError.

    For a DELETE, it is the call that cancels the one with the given id.
    """
    title = _title(request.path)
    if not title:
        return None
    query = queries.parse_query(request.query)
    key = queries.as_bytes(queries.required(query, "key"))
    # A misspelt `id` would silently let a repeated call run twice.
    if not _PARAMETERS.issuperset(query) and (unknown := query.keys() - _PARAMETERS - {""}):
        known = ", ".join(sorted(_PARAMETERS))
        refuse(Reason.INVALID_ARGUMENT, f"the query has {min(unknown)!r}, which is none of {known}")
    timeout_ms = queries.timeout_ms(query, TIMEOUT_MS_MAX) if "timeout_ms" in query else TIMEOUT_MS
    depth = queries.number(query["depth"], "depth") if "depth" in query else 0
    if depth > DEPTH_MAX:
        refuse(Reason.INVALID_ARGUMENT, f"depth must be at most {DEPTH_MAX}, not {depth}")
    arguments = _read_arguments(request.body)
    given_id = _given_id(request, query)
    if request.method == "DELETE":
        title += CANCEL_SUFFIX
        if not given_id:
            refuse(Reason.INVALID_ARGUMENT, "missing id, which names the call to cancel")
    envelope = Envelope(
        title,
        given_id or random_call_id(),
        wall_clock_unix_ms() + timeout_ms,
        arguments if isinstance(arguments, list) else [],
        arguments if isinstance(arguments, dict) else {},
        queries.flag(query, "generated"),
        depth,
        stream,
    )
    # Concatenating two serialized protobufs merges them.
    return EntityCall(key, envelope, timeout_ms, from_http(request.headers) + _MARK)


@lru_cache(128)
def _title(path: str) -> str:
    """Return `Kind.method` for a path, or "" if it has another form."""
    names = [unquote(segment) for segment in path.removeprefix(PATH).split("/")]
    return (
        ".".join(names) if len(names) == 2 and all(names) and not {".", "|"} & {*names[1]} else ""
    )


def _given_id(request: HttpRequest, query: queries.Query) -> str:
    given = query.get("id")
    if ID_HEADER in request.headers:
        in_header = unquote(request.headers[ID_HEADER].encode("latin-1"), errors="surrogateescape")
        if given not in (None, in_header):
            refuse(Reason.INVALID_ARGUMENT, f"id is {given!r}, but Parti-Call-Id is {in_header!r}")
        given = in_header
    if given is None:
        return ""
    try:
        size_bytes = len(given.encode())
    except UnicodeEncodeError:
        refuse(Reason.INVALID_ARGUMENT, f"id must be UTF-8, not {given!r}")
    if not 0 < size_bytes <= ID_BYTES_MAX:
        refuse(Reason.INVALID_ARGUMENT, f"id must have 1 to {ID_BYTES_MAX} bytes, not {size_bytes}")
    return given


def _read_arguments(body: bytes) -> list[Raw] | dict[str, Raw]:
    if not body:
        return []
    try:
        text = body.decode(json.detect_encoding(body)).strip()
        arguments: list[Raw] | dict[str, Raw] = _arguments(text.encode() or b"[]")
    except (ValueError, msgspec.DecodeError, RecursionError) as error:
        refuse(Reason.INVALID_ARGUMENT, f"the body must be a JSON array of arguments: {error}")
    return arguments
