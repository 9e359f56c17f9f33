"""Counts the named items of each set at scrape time, without reading every item."""

from collections.abc import Callable, Iterable

from parti_common.formats.items import PREFIX
from parti_kv.store import KvStore

SETS_MAX = 100  # Limits the reported item sets, because each one is a Prometheus time series.
OTHER_SETS = "(other)"
UNSERVED_SCAN_MAX = 10_000


def items_by_set(store: KvStore) -> dict[str, int]:
    counts: dict[str, int] = {}
    after = None
    for _ in range(SETS_MAX):
        if not (first := store.page(PREFIX, after, 1).items):
            break
        after = first[0].key
        name, slash, _ = after.removeprefix(PREFIX).partition(b"/")
        if slash:  # Ignore keys that name no set: any client can write below the items' prefix.
            prefix = PREFIX + name + slash
            counts[name.decode(errors="backslashreplace")] = _count_below(store, prefix)
            after = max(after, prefix + b"\xff")  # skip past this set: no UTF-8 name has 0xff
    rest = _count_below(store, PREFIX) - sum(counts.values())
    return counts | {OTHER_SETS: rest} if rest else counts


def unserved_items(
    store: KvStore, sets: Iterable[str], is_owned: Callable[[bytes], bool]
) -> dict[str, int]:
    """Count the items of these sets whose names `is_owned` accepts; omit sets without any.

    This hashes each name, so the sets share a budget of `UNSERVED_SCAN_MAX` names per scrape.
    """
    names = [name for name in sets if name != OTHER_SETS]
    counts: dict[str, int] = {}
    for name in names:
        prefix = PREFIX + name.encode() + b"/"
        after, left = None, UNSERVED_SCAN_MAX // len(names)
        while left > 0 and (found := store.page(prefix, after, left).items):
            if owned := sum(is_owned(each.key[len(prefix) :]) for each in found):
                counts[name] = counts.get(name, 0) + owned
            after, left = found[-1].key, left - len(found)
    return counts


def _count_below(store: KvStore, prefix: bytes) -> int:
    return store.count(prefix, prefix[:-1] + b"0")  # "0" is the byte after "/"
