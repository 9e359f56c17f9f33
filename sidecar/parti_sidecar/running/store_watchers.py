"""Notifies watchers when keys or locks of the key-value store change."""

from __future__ import annotations

from collections.abc import Callable

from parti_shard.member.effects import Effects


class StoreWatchers:
    """The store watchers of one sidecar. A callback carries no data: the watcher reads again."""

    def __init__(self) -> None:
        self._watchers: dict[object, Callable[[], None]] = {}
        self._lock_watchers: dict[bytes, dict[object, Callable[[], None]]] = {}

    @property
    def watchers(self) -> int:
        """The number of key and lock watchers."""
        return len(self._watchers) + sum(map(len, self._lock_watchers.values()))

    def notify(self, effects: Effects) -> None:
        """Wake the watchers of the keys and locks that `effects` changed."""
        if effects.store_changed:
            for wake in list(self._watchers.values()):
                wake()
        for name in effects.locks_changed:
            for wake in list(self._lock_watchers.get(name, {}).values()):
                wake()

    def watch(self, wake: Callable[[], None]) -> Callable[[], None]:
        """Call `wake` after any key changes; return a function that unsubscribes."""
        key = object()
        self._watchers[key] = wake
        return lambda: _drop(self._watchers, key)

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


def _drop(watchers: dict[object, Callable[[], None]], key: object) -> None:
    watchers.pop(key, None)
