"""The paths of the store's JSON routes."""

from functools import partial

from parti_sidecar.http_api.data import Answer
from parti_sidecar.http_api.kv.items import change_items, list_items
from parti_sidecar.http_api.kv.keys import read_range, run_txn
from parti_sidecar.http_api.kv.locks import Locks
from parti_sidecar.http_api.kv.watches import watch_keys
from parti_sidecar.kv_api.calls import KvCalls
from parti_sidecar.kv_api.watches import Watches


def kv_routes(calls: KvCalls, watches: Watches) -> dict[str, dict[str, Answer]]:
    """Return the handlers by path and method, for `DataPaths.guard`."""
    locks = Locks(calls, watches)
    return {
        "/v1/range": {"GET": partial(read_range, calls)},
        "/v1/txn": {"POST": partial(run_txn, calls)},
        "/v1/watch": {"GET": partial(watch_keys, watches)},
        "/v1/lock": {"GET": locks.show},
        "/v1/lock/acquire": {"POST": locks.acquire},
        "/v1/lock/renew": {"POST": locks.renew},
        "/v1/lock/release": {"POST": locks.release},
        "/v1/lock/watch": {"GET": locks.watch},
        "/v1/items": {"GET": partial(list_items, calls), "POST": partial(change_items, calls)},
    }
