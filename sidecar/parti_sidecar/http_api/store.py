"""HTTP handlers for the key-value store.

- `GET|PUT|DELETE /v1/kv/KEY` or `/v1/kv?key=KEY`: the body is the raw value. `Parti-Revision` and
  `ETag` carry the key's revision. `If-Match` (`*`: the key exists) and `If-None-Match: *` make a
  write conditional.
- `GET /set?key=&value=` and `GET /get?key=`: query-only shortcuts.
"""

from http import HTTPStatus
from urllib.parse import unquote_to_bytes

from parti_kv.commands import ANY_REVISION, Op
from parti_kv.txn import Action, Compare, Relation, Target, Txn, TxnOp, read_txn_result
from parti_kv.values import NO_REVISION, Record, Status
from parti_server.http.exchange import BINARY, HttpRequest, HttpResponse, json_response
from parti_server.http.queries import Query, as_bytes, flag, number, required, timeout_ms
from parti_shard.errors import Reason, refuse
from parti_sidecar.kv_api.calls import KvCalls, Write, Written, checked_key

KV_PATH = "/v1/kv/"
# The longest timeout of a store request; below the HTTP server's handler timeout.
TIMEOUT_MS_MAX = 25_000
_UNREACHABLE = ANY_REVISION - 1  # no key is ever at this revision
_ACTIONS = {Op.PUT: TxnOp.PUT, Op.DELETE: TxnOp.DELETE}


class StorePaths:
    """The request handlers of the key-value routes."""

    def __init__(self, calls: KvCalls) -> None:
        self._calls = calls

    async def get(self, request: HttpRequest, query: Query) -> HttpResponse:
        return _value(await self._read(_key(request, query), query))

    async def put(self, request: HttpRequest, query: Query) -> HttpResponse:
        write = Write(Op.PUT, _key(request, query), request.body, _condition(request))
        return await self._write(write, request, query)

    async def delete(self, request: HttpRequest, query: Query) -> HttpResponse:
        write = Write(Op.DELETE, _key(request, query), expect=_condition(request))
        return await self._write(write, request, query)

    async def _write(self, write: Write, request: HttpRequest, query: Query) -> HttpResponse:
        if not _must_exist(request):
            return _written(await self._calls.write(write, store_timeout_ms(query)))
        written = await self._calls.write(_if_it_exists(write), store_timeout_ms(query))
        if not read_txn_result(written.result).succeeded:
            written = Written(Status.COMPARE_FAILED, NO_REVISION, b"")
        return _written(written)

    async def query_set(self, _request: HttpRequest, query: Query) -> HttpResponse:
        write = Write(Op.PUT, _query_key(query), as_bytes(required(query, "value")))
        return _written(await self._calls.write(write, store_timeout_ms(query)))

    async def query_get(self, _request: HttpRequest, query: Query) -> HttpResponse:
        return _value(await self._read(_query_key(query), query))

    async def _read(self, key: bytes, query: Query) -> Record | None:
        stale = flag(query, "stale") or flag(query, "relaxed")
        store = await self._calls.read(store_timeout_ms(query), stale=stale)
        return store.get(key)


# --- requests --------------------------------------------------------------------------------


def _key(request: HttpRequest, query: Query) -> bytes:
    """Return the key in the path, or in the query, where URL libraries leave `..` alone."""
    if not request.path.startswith(KV_PATH):
        return _query_key(query)
    return checked_key(unquote_to_bytes(request.path.removeprefix(KV_PATH)))


def _query_key(query: Query) -> bytes:
    return checked_key(as_bytes(required(query, "key")))


def store_timeout_ms(query: Query) -> int:
    """Return the timeout that the query gives a request to the store."""
    return timeout_ms(query, TIMEOUT_MS_MAX)


def _condition(request: HttpRequest) -> int:
    """Return the revision that the request's conditional headers require of the key."""
    unless = request.headers.get("if-none-match")
    given = request.headers.get("if-match")
    # `If-None-Match: *` requires an absent key (revision 0), so any other If-Match must fail.
    if unless == "*":
        return NO_REVISION if (given or "").strip('"') in ("", "0") else _UNREACHABLE
    if unless is not None:
        refuse(Reason.INVALID_ARGUMENT, "If-None-Match must be *")
    if given is None or _must_exist(request):
        return ANY_REVISION
    return number(given.strip().strip('"'), "If-Match")


def _must_exist(request: HttpRequest) -> bool:
    """Return whether the request has only `If-Match: *`, which requires an existing key."""
    return request.headers.get("if-match", "") == "*" and "if-none-match" not in request.headers


def _if_it_exists(write: Write) -> Write:
    there = Compare(write.key, Target.REVISION, Relation.NOT_EQUAL, NO_REVISION)
    action = Action(_ACTIONS[write.op], write.key, write.value)
    return Write(Op.TXN, b"", txn=Txn(compares=(there,), then=(action,)))


# --- responses ---


def _value(record: Record | None) -> HttpResponse:
    if record is None:
        return json_response(HTTPStatus.NOT_FOUND, {"message": "there is no such key"})
    headers = (*_revision(record.revision), ("parti-created", str(record.created)))
    return HttpResponse(HTTPStatus.OK, record.value, BINARY, headers)


def _written(written: Written) -> HttpResponse:
    status = {
        Status.OK: HTTPStatus.OK,
        Status.ABSENT: HTTPStatus.NOT_FOUND,
        Status.COMPARE_FAILED: HTTPStatus.PRECONDITION_FAILED,
    }[written.status]
    body = {"ok": written.status is Status.OK, "revision": written.revision}
    return json_response(status, body, _revision(written.revision))


def _revision(revision: int) -> tuple[tuple[str, str], ...]:
    return ("parti-revision", str(revision)), ("etag", f'"{revision}"')
