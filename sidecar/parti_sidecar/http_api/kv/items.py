"""`/v1/items`: list, add and remove the named items of a set."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from http import HTTPStatus
from typing import Any

import msgspec

from parti_common.formats import items
from parti_kv.commands import Op
from parti_kv.txn import Action, Txn, TxnOp, read_txn_result
from parti_server.http.exchange import HttpRequest, HttpResponse
from parti_server.http.queries import Query, required
from parti_shard.errors import Reason, refuse
from parti_sidecar.http_api.kv.bodies import ok, read_json
from parti_sidecar.http_api.kv.keys import page_of
from parti_sidecar.http_api.store import store_timeout_ms
from parti_sidecar.kv_api.calls import KvCalls, Write


class _Item(msgspec.Struct, forbid_unknown_fields=True):
    name: str
    weight: int = 1
    data: Any = None


class _Change(msgspec.Struct, forbid_unknown_fields=True):
    add: tuple[_Item, ...] = ()
    remove: tuple[str, ...] = ()


async def list_items(calls: KvCalls, _request: HttpRequest, query: Query) -> HttpResponse:
    """Answer with a page of the set's items, sorted by name."""
    with _invalid_argument():
        prefix = items.prefix_of(required(query, "set"))
    page = page_of(await calls.read(store_timeout_ms(query)), prefix, query, after_prefix=prefix)
    found = [items.read_item(key.removeprefix(prefix), record.value) for key, record in page.items]
    # Inside the page's own levels, an item that could be decoded might be too deep to encode.
    listed = ", ".join([json.dumps(each._asdict()) for each in found])
    body = f'{{"items": [{listed}], "more": {json.dumps(page.more)}}}\n'
    return HttpResponse(HTTPStatus.OK, body.encode(), "application/json")


async def change_items(calls: KvCalls, request: HttpRequest, query: Query) -> HttpResponse:
    """Add and remove items in one transaction, and answer how many were new and how many gone."""
    with _invalid_argument():
        actions = _actions(items.prefix_of(required(query, "set")), read_json(request, _Change))
    store = await calls.read(store_timeout_ms(query))
    for action in actions:
        if store.get(items.mark_of(action.key)) is not None:
            refuse(Reason.CONFLICT, items.declared_text(action.key))
    written = await calls.write(Write(Op.TXN, b"", txn=Txn(then=actions)), store_timeout_ms(query))
    results = zip(actions, read_txn_result(written.result).actions, strict=True)
    outcomes = [(action.op, result.found) for action, result in results]
    added, removed = outcomes.count((TxnOp.PUT, False)), outcomes.count((TxnOp.DELETE, True))
    return ok({"added": added, "removed": removed})


def _actions(prefix: bytes, change: _Change) -> tuple[Action, ...]:
    count = len(change.add) + len(change.remove)
    if count > items.BATCH_ITEMS:
        refuse(Reason.PAYLOAD_TOO_LARGE, f"{count} items, the limit is {items.BATCH_ITEMS}")
    if both := {item.name for item in change.add} & set(change.remove):
        raise ValueError(f"the item {min(both)!r} is both added and removed")
    specs = (items.ItemSpec(item.name, item.weight, item.data) for item in change.add)
    return (
        *(Action(TxnOp.PUT, items.key_of(prefix, s.name), items.value_of(s)) for s in specs),
        *(Action(TxnOp.DELETE, items.key_of(prefix, name)) for name in change.remove),
    )


@contextmanager
def _invalid_argument() -> Iterator[None]:
    try:
        yield
    except (ValueError, RecursionError) as error:
        refuse(Reason.INVALID_ARGUMENT, str(error))
