"""`GET /v1/range` and `POST /v1/txn`: requests for several keys."""

from typing import Annotated, Literal

import msgspec

from parti_kv.commands import Op
from parti_kv.limits import RANGE_ITEMS_MAX
from parti_kv.store import KvStore
from parti_kv.txn import Action, Compare, Relation, Target, Txn, TxnOp, read_txn_result
from parti_kv.values import KeyRecord, Page
from parti_server.http.exchange import HttpRequest, HttpResponse
from parti_server.http.queries import Query, as_bytes, flag, number
from parti_shard.errors import Reason, refuse
from parti_sidecar.http_api.kv.bodies import bytes_field, either, ok, read_json
from parti_sidecar.http_api.store import store_timeout_ms
from parti_sidecar.kv_api.calls import KvCalls, Write

_Revision = Annotated[int, msgspec.Meta(ge=0, le=(1 << 63) - 1)]


class _Keyed(msgspec.Struct, forbid_unknown_fields=True, kw_only=True):
    key: str | None = None
    key_base64: bytes | None = None
    value: str | None = None
    value_base64: bytes | None = None


class _Compare(_Keyed, kw_only=True):
    relation: Literal["equal", "not_equal", "less", "greater"] = "equal"
    revision: _Revision | None = None
    created: _Revision | None = None


class _Action(_Keyed, kw_only=True):
    op: Literal["get", "put", "delete"]


class _Txn(msgspec.Struct, forbid_unknown_fields=True):
    compare: tuple[_Compare, ...] = ()
    then: tuple[_Action, ...] = ()
    otherwise: tuple[_Action, ...] = ()


async def read_range(calls: KvCalls, _request: HttpRequest, query: Query) -> HttpResponse:
    """Answer with a page of the keys below a prefix."""
    store = await calls.read(store_timeout_ms(query), stale=flag(query, "stale"))
    page = page_of(store, as_bytes(query.get("prefix", "")), query)
    keys_only = flag(query, "keys_only")
    items = [_entry(each, keys_only=keys_only) for each in page.items]
    return ok({"items": items, "more": page.more, "revision": store.revision})


def page_of(store: KvStore, prefix: bytes, query: Query, after_prefix: bytes = b"") -> Page:
    """Return the page that the query's `after` and `limit` select."""
    after = after_prefix + as_bytes(query["after"]) if "after" in query else None
    return store.page(prefix, after, number(query.get("limit", "0"), "limit") or RANGE_ITEMS_MAX)


async def run_txn(calls: KvCalls, request: HttpRequest, query: Query) -> HttpResponse:
    """Run a transaction. Failed comparisons are a normal answer."""
    txn = _txn_of(read_json(request, _Txn))
    written = await calls.write(Write(Op.TXN, b"", txn=txn), store_timeout_ms(query))
    result = read_txn_result(written.result)
    results = [
        {"found": each.found, **bytes_field("value", each.value), "revision": each.revision}
        for each in result.actions
    ]
    return ok({"succeeded": result.succeeded, "revision": written.revision, "results": results})


def _entry(each: KeyRecord, *, keys_only: bool) -> dict[str, object]:
    fields, record = bytes_field("key", each.key), each.record
    if not keys_only:
        fields |= bytes_field("value", record.value)
    fields["revision"], fields["created"] = record.revision, record.created
    return fields


def _txn_of(body: _Txn) -> Txn:
    try:
        return Txn(
            tuple(map(_compare_of, body.compare)),
            tuple(map(_action_of, body.then)),
            tuple(map(_action_of, body.otherwise)),
        )
    except ValueError as error:
        refuse(Reason.INVALID_ARGUMENT, str(error))


def _compare_of(body: _Compare) -> Compare:
    key, relation = either("key", body.key, body.key_base64), Relation[body.relation.upper()]
    if [body.value, body.value_base64, body.revision, body.created].count(None) != 3:
        raise ValueError("a comparison needs one of value, value_base64, revision and created")
    if body.revision is not None:
        return Compare(key, Target.REVISION, relation, body.revision)
    if body.created is not None:
        return Compare(key, Target.CREATED, relation, body.created)
    value = either("value", body.value, body.value_base64)
    return Compare(key, Target.VALUE, relation, value=value)


def _action_of(body: _Action) -> Action:
    key, op = either("key", body.key, body.key_base64), TxnOp[body.op.upper()]
    if op is TxnOp.PUT:
        return Action(op, key, either("value", body.value, body.value_base64))
    if body.value is not None or body.value_base64 is not None:
        raise ValueError(f"a {body.op} has no value")
    return Action(op, key)
