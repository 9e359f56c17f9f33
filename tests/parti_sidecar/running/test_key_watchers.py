"""The index of watchers, against a list of all changes."""

import contextlib
import random
from dataclasses import dataclass

import pytest

from parti_kv.history import History
from parti_kv.store import KvStore
from parti_shard.member.effects import Effects
from parti_sidecar.running import key_watchers
from parti_sidecar.running.key_watchers import KeyWatcher, KeyWatchers
from parti_sidecar.running.store_watchers import StoreWatchers
from tests.support.seeds import chosen_seeds


@dataclass
class Watch:
    watcher: KeyWatcher
    index: KeyWatchers
    stack: contextlib.ExitStack
    reached: int
    woken: list[None]


class Model:
    def __init__(self, seed):
        self.random = random.Random(seed)
        self.store, self.watchers = KvStore(), StoreWatchers()
        self.store.history = History(events_max=self.random.choice((8, 40)))
        self.changes, self.watches, self.notified = [], [], 0

    def text(self, *lengths):
        return bytes(self.random.choices(b"\0a\xff", k=self.random.choice(lengths)))

    def missed(self, watch, until):
        prefix = watch.watcher.prefix
        return any(watch.reached < at <= until and x.startswith(prefix) for at, x in self.changes)

    def open(self):
        stack, woken = contextlib.ExitStack(), []
        watcher = KeyWatcher(self.text(0, 1, 2, 3, 3, 5), lambda: woken.append(None))
        index = stack.enter_context(self.watchers.watch_keys(self.store, watcher))
        self.watches.append(Watch(watcher, index, stack, self.store.revision, woken))
        watcher.is_idle = True

    def close(self):
        if self.watches:
            self.watches.pop(self.random.randrange(len(self.watches))).stack.close()

    def write(self):
        """Apply a transaction, which has no change if it stands for a lock."""
        self.store.revision += 1
        for _ in range(self.random.choice((0, 1, 1, 3))):
            self.changes.append((self.store.revision, self.text(1, 2, 3, 4)))
            self.store.history.add(*self.changes[-1], b"")

    def load_snapshot(self):
        self.write()
        self.store.history.begin_after(self.store.revision)

    def resume(self, watch):
        skips_to = watch.index.resume(watch.watcher)
        assert not self.missed(watch, skips_to)
        assert max(watch.reached, skips_to) >= self.notified, "the history may drop older changes"

    def poll(self):
        for _ in range(self.random.choice((1, 1, 2, 6))):
            self.load_snapshot() if self.random.random() < 0.02 else self.write()
        for watch in self.watches:
            if watch.watcher.is_idle and self.random.random() < 0.05:  # its wait times out
                self.resume(watch)
        idle = [watch.watcher.is_idle for watch in self.watches]
        concerns_all = self.watchers.wakes_all or self.notified < self.store.history.floor
        self.watchers.notify(Effects(store_changed=True))
        for watch, was_idle in zip(self.watches, idle, strict=True):
            is_due = was_idle and (concerns_all or self.missed(watch, self.store.revision))
            assert len(watch.woken) == is_due
            if watch.woken:
                watch.woken.clear()
                self.resume(watch)
            if not watch.watcher.is_idle and self.random.random() < 0.7:
                watch.reached, watch.watcher.is_idle = self.store.revision, True
        self.notified = self.store.revision


@pytest.mark.seeded
@pytest.mark.parametrize("seed", chosen_seeds(10, new=200))
def test_exactly_the_watchers_of_changed_keys_are_woken(seed, monkeypatch):
    monkeypatch.setattr(key_watchers, "_STEP_CHANGES", 2)
    model = Model(seed)
    for step in range(200):
        model.watchers.wakes_all = step >= 190
        model.random.choices((model.open, model.close, model.poll), (3, 2, 6))[0]()
        assert model.watchers.watchers == len(model.watches)


def test_the_history_is_not_read_once_the_last_watcher_has_left():
    store, watchers = KvStore(), StoreWatchers()
    with watchers.watch_keys(store, KeyWatcher(b"a", pytest.fail)) as index:
        pass
    index.notify = pytest.fail
    watchers.notify(Effects(store_changed=True))
