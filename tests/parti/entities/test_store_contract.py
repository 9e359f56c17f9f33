"""A worker refuses an incomplete store, and `StoreContract` finds a wrong one."""

import dataclasses
import inspect
from types import SimpleNamespace
from typing import get_protocol_members

import pytest

import parti
from parti.entities.stores import ReceiptRows, Saved, Store, Window, Write
from parti.entities.stores.sqlite import MemoryStore
from parti.entities.stores.testing import StoreContract
from tests.parti.entities.encrypting import Encrypting
from tests.parti.entities.kinds import Log

METHODS = sorted(get_protocol_members(Store))


def only(real, names):
    return SimpleNamespace(**{name: getattr(real, name) for name in names})


def start(store):
    parti.EntityWorker(Log, store=store, address="127.0.0.1:1")


@pytest.mark.parametrize("name", sorted({*METHODS} - {"take"}))
def test_a_missing_method_is_named(name):
    with pytest.raises(TypeError, match=f"SimpleNamespace lacks {name}:"):
        start(only(MemoryStore(), {*METHODS} - {name}))


@pytest.mark.parametrize("name", sorted(get_protocol_members(ReceiptRows)))
def test_a_missing_method_for_receipts_is_named(name):
    store = MemoryStore()
    rows = only(store.receipt_rows(), get_protocol_members(ReceiptRows) - {name})
    store.receipt_rows = lambda: rows
    with pytest.raises(TypeError, match=rf"lacks receipt_rows\(\)\.{name}:"):
        start(store)


def test_a_method_that_is_inherited_from_the_protocol_is_missing():
    class Mine(Store):
        async def take(self, cluster_id, fences): ...

    with pytest.raises(TypeError, match=", ".join(x for x in METHODS if x != "take")):
        start(Mine())


@pytest.mark.parametrize("patched", [False, True])
def test_a_store_that_would_save_answers_unencrypted_is_refused(patched):
    async def receipts(*_): ...

    store = type("Mine", (MemoryStore,), {} if patched else {"receipts": receipts})()
    if patched:
        store.receipts = receipts
    with pytest.raises(TypeError, match="Mine has the method `receipts`"):
        start(store)


def test_a_store_that_would_return_tells_undecrypted_is_refused():
    async def read(*_, **__): ...

    start(type("Mine", (MemoryStore,), {"pending": read, "spans": read})())
    with pytest.raises(TypeError, match="Mine has its own `pending`, but not `spans`"):
        start(type("Mine", (MemoryStore,), {"pending": read})())


def test_a_complete_store_may_keep_its_rows_under_any_name():
    store = only(MemoryStore(), METHODS)
    store.receipts = []
    start(store)


async def failed_tests(make):
    failed = []
    for name, test in inspect.getmembers(StoreContract(), inspect.iscoroutinefunction):
        try:
            await test(make())
        except AssertionError:
            failed.append(name)
    return failed


async def test_a_store_that_encrypts_passes_the_contract():
    assert await failed_tests(lambda: Encrypting(MemoryStore())) == []


def returning(name, result):
    async def method(*_, **__):
        return result

    return {name: method}


def dropping(name):
    async def commit(self, writes):
        empty = {name: getattr(Write(writes[0].fence), name)}
        return await MemoryStore.commit(self, [dataclasses.replace(x, **empty) for x in writes])

    return {"commit": commit}


def ignoring(name):
    async def due(self, windows, now_ms):
        default = {name: getattr(Window(0, 1, 0, 0, 1), name)}
        return await MemoryStore.due(self, [x._replace(**default) for x in windows], now_ms)

    return {"due": due}


async def load_without_revisions(self, ids):
    return {name: Saved(*x) for name, x in (await MemoryStore.load(self, ids)).items()}


async def take_without_serial(self, cluster_id, fences):
    return (await MemoryStore.take(self, cluster_id, fences))._replace(serial=0)


_RESULTS = {"identity": "", "kept": {}, "keeps_any": False, "stored_sizes": {}}
_RESULTS |= dict.fromkeys(["kinds", "releases", "spans", "stored_fences", "blocked_sequences"], ())
_RESULTS |= dict.fromkeys(["add_release", "prune"])
FAULTS = {
    **{name: returning(name, [] if x == () else x) for name, x in _RESULTS.items()},
    # Without its own `spans`, the store would be refused before the contract reads anything.
    "pending": returning("pending", []) | {"spans": MemoryStore.spans},
    **{x: dropping(x) for x in ("revisions", "tells", "calls", "erased", "receipts_until_ms")},
    **{name: ignoring(name) for name in ("filter", "bytes_max")},
    "verbatim": {"load": load_without_revisions},
    "serial": {"take": take_without_serial},
}


@pytest.mark.slow_cases
@pytest.mark.parametrize("fault", FAULTS)
async def test_the_contract_fails_for_a_store_that_leaves_something_out(fault):
    assert await failed_tests(type("Faulty", (MemoryStore,), FAULTS[fault]))
