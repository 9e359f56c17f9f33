"""`Admin.DeclareItems`: make the store's declared items equal to the requested list.

An item's marker key is written and deleted in the same transaction as the item. So the next call
completes an interrupted one, and items without a marker are never removed.
"""

import json
from collections.abc import Iterator
from itertools import batched

from parti_common.formats import items
from parti_kv.commands import Op
from parti_kv.store import KvStore
from parti_kv.txn import Action, Txn, TxnOp
from parti_proto import admin_pb2
from parti_shard.errors import Executed, Failure, PartiError, Reason, refuse
from parti_sidecar.kv_api.calls import KvCalls, Write


async def declare_items(
    calls: KvCalls, request: admin_pb2.DeclareItemsRequest, timeout_ms: int
) -> admin_pb2.DeclareItemsReply:
    """Apply the differences to the store. Removals come first, to free space in a full store."""
    wanted = _wanted(request)
    store = await calls.read(timeout_ms)
    removed = [key for key in _declared(store) if key not in wanted]
    written = [key for key, value in wanted.items() if not _is_current(store, key, value)]
    actions: list[Action] = []
    for key in removed:
        actions += Action(TxnOp.DELETE, key), Action(TxnOp.DELETE, items.mark_of(key))
    for key in written:
        actions += Action(TxnOp.PUT, key, wanted[key]), Action(TxnOp.PUT, items.mark_of(key))
    for number, batch in enumerate(batched(actions, items.BATCH_ITEMS, strict=False)):
        try:
            await calls.write(Write(Op.TXN, b"", txn=Txn(then=batch)), timeout_ms)
        except PartiError as error:
            if not number:
                raise
            done = number * items.BATCH_ITEMS // 2
            text = f"{error}; {done} of {len(actions) // 2} changes were made"
            raise PartiError(Failure(error.failure.reason, Executed.UNKNOWN, text)) from error
    return admin_pb2.DeclareItemsReply(written=len(written), removed=len(removed))


def _wanted(request: admin_pb2.DeclareItemsRequest) -> dict[bytes, bytes]:
    if len(request.items) > items.DECLARED_MAX:
        text = f"{len(request.items)} items are declared, the limit is {items.DECLARED_MAX}"
        refuse(Reason.INVALID_ARGUMENT, text)
    wanted: dict[bytes, bytes] = {}
    for item in request.items:
        try:
            key = items.key_of(items.prefix_of(item.set), item.name)
            data = json.loads(item.data or "null")
            value = items.value_of(items.ItemSpec(item.name, item.weight or 1, data))
        except (ValueError, RecursionError) as error:
            refuse(Reason.INVALID_ARGUMENT, f"item {item.name[:80]!r} of {item.set!r}: {error}")
        if key in wanted:
            refuse(Reason.INVALID_ARGUMENT, f"item {item.name!r} of {item.set!r} is declared twice")
        wanted[key] = value
    return wanted


def _declared(store: KvStore) -> Iterator[bytes]:
    after = None
    while marks := store.page(items.DECLARED_PREFIX, after, items.DECLARED_MAX).items:
        yield from (items.marked_by(mark.key) for mark in marks)
        after = marks[-1].key


def _is_current(store: KvStore, key: bytes, value: bytes) -> bool:
    record, mark = store.get(key), store.get(items.mark_of(key))
    return record is not None and record.value == value and mark is not None
