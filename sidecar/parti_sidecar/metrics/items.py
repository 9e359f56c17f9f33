"""How many named items the store holds, counted at scrape time without a look at each."""

from __future__ import annotations

from parti_common.formats.items import PREFIX
from parti_kv.store import KvStore

SETS_MAX = 100  # each is a series
OTHER_SETS = "(other)"


def items_by_set(store: KvStore) -> dict[str, int]:
    counts: dict[str, int] = {}
    after = None
    for _ in range(SETS_MAX):
        if not (first := store.page(PREFIX, after, 1).items):
            break
        after = first[0].key
        name, slash, _ = after.removeprefix(PREFIX).partition(b"/")
        if slash:  # any client can write below the prefix
            prefix = PREFIX + name + slash
            counts[name.decode(errors="backslashreplace")] = _count_below(store, prefix)
            after = max(after, prefix + b"\xff")  # no name begins so
    rest = _count_below(store, PREFIX) - sum(counts.values())
    return counts | {OTHER_SETS: rest} if rest else counts


def _count_below(store: KvStore, prefix: bytes) -> int:
    return store.count(prefix, prefix[:-1] + b"0")  # which follows the slash
