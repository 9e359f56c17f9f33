"""Finds the watchers that a change of a key concerns, so that the others cost nothing.

The index reads each change of the history once, and looks up the key's prefixes. An idle watcher
continues where the index has read, so it does not matter if the history drops what it has skipped.

Invariant: no key with an idle watcher's prefix has changed since it became idle, up to `_scanned`.
"""

from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import dataclass

from parti_kv.errors import HistoryCompactedError
from parti_kv.store import KvStore
from parti_kv.values import NO_REVISION, Revision

_STEP_CHANGES = 1_024  # that are copied from the history at once


@dataclass(slots=True, eq=False)
class KeyWatcher:
    """A watch of a prefix. It sets `is_idle` when it has read up to the store's revision."""

    prefix: bytes
    wake: Callable[[], None]
    is_idle: bool = False
    skips_to: Revision = NO_REVISION  # where the index had read when the watcher ceased to be idle


class KeyWatchers:
    """The watchers of one store's keys, by prefix."""

    def __init__(self, store: KvStore) -> None:
        self.count = 0
        self._store = store
        self._scanned = store.revision
        self._by_prefix: dict[bytes, dict[KeyWatcher, None]] = {}
        self._lengths = Counter[int]()  # of those prefixes

    def add(self, watcher: KeyWatcher) -> None:
        """Add a watcher that is not idle yet."""
        if watcher.prefix not in self._by_prefix:
            self._by_prefix[watcher.prefix] = {}
            self._lengths[len(watcher.prefix)] += 1
        self._by_prefix[watcher.prefix][watcher] = None
        self.count += 1

    def remove(self, watcher: KeyWatcher) -> None:
        """Remove a watcher that was added."""
        self.count -= 1
        prefix = watcher.prefix
        del self._by_prefix[prefix][watcher]
        if not self._by_prefix[prefix]:
            del self._by_prefix[prefix]
            self._lengths[len(prefix)] -= 1
            if not self._lengths[len(prefix)]:
                del self._lengths[len(prefix)]

    def resume(self, watcher: KeyWatcher) -> Revision:
        """End a watcher's idleness, and return a revision up to which it has missed no change."""
        if watcher.is_idle:
            watcher.is_idle, watcher.skips_to = False, self._scanned
        return watcher.skips_to

    def notify(self, *, wakes_all: bool) -> None:
        """Wake the idle watchers whose keys have changed since the last call."""
        for prefix in self._by_prefix if wakes_all else self._changed_prefixes():
            for watcher in self._by_prefix[prefix]:
                if watcher.is_idle:
                    self.resume(watcher)
                    watcher.wake()
        self._scanned = self._store.revision

    def _changed_prefixes(self) -> Iterable[bytes]:
        watched, history, reached = self._by_prefix, self._store.history, self._scanned
        changed: dict[bytes, None] = {}
        while reached < self._store.revision and len(changed) < len(watched):
            try:
                changes, reached = history.after(reached, b"", _STEP_CHANGES)
            except HistoryCompactedError:  # as after a snapshot: any key may have changed
                return watched
            if not changes:  # a lock uses a revision without adding to the history
                break
            for length in self._lengths:
                for change in changes:
                    if (prefix := change.key[:length]) in watched:
                        changed[prefix] = None
        return changed
