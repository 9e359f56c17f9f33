"""Notifies watchers when keys or locks of the key-value store change."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager

from parti_kv.store import KvStore
from parti_shard.member.effects import Effects
from parti_sidecar.running.key_watchers import KeyWatcher, KeyWatchers


class StoreWatchers:
    """The store watchers of one sidecar. A callback carries no data: the watcher reads again."""

    def __init__(self) -> None:
        self.wakes_all = False  # whether each revision wakes every watcher of keys
        self._keys: KeyWatchers | None = None  # None while no key is watched
        self._lock_watchers: dict[bytes, dict[object, Callable[[], None]]] = {}

    @property
    def watchers(self) -> int:
        """The number of key and lock watchers."""
        of_keys = self._keys.count if self._keys is not None else 0
        return of_keys + sum(map(len, self._lock_watchers.values()))

    def notify(self, effects: Effects) -> None:
        """Wake the watchers of the keys and locks that `effects` changed."""
        if effects.store_changed and self._keys is not None:
            self._keys.notify(wakes_all=self.wakes_all)
        for name in effects.locks_changed:
            for wake in list(self._lock_watchers.get(name, {}).values()):
                wake()

    @contextmanager
    def watch_keys(self, store: KvStore, watcher: KeyWatcher) -> Iterator[KeyWatchers]:
        """Keep a watcher in the index of the sidecar's store, and yield that index."""
        keys = self._keys = self._keys or KeyWatchers(store)
        keys.add(watcher)
        try:
            yield keys
        finally:
            keys.remove(watcher)
            if not keys.count:
                self._keys = None

    def watch_lock(self, name: bytes, wake: Callable[[], None]) -> Callable[[], None]:
        """Call `wake` after the named lock changes; return a function that unsubscribes."""
        key = object()
        self._lock_watchers.setdefault(name, {})[key] = wake

        def stop() -> None:
            watchers = self._lock_watchers.get(name, {})
            watchers.pop(key, None)
            if not watchers:
                self._lock_watchers.pop(name, None)

        return stop
