"""What watches of keys and locks share over gRPC and HTTP: their limit, start and wake-ups."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from parti_kv.errors import HistoryCompactedError
from parti_kv.store import KvStore
from parti_kv.values import Change, Revision, SessionId
from parti_shard.errors import Executed, Failure, PartiError, Reason, refuse
from parti_shard.kv.access import TIMEOUT_MS
from parti_sidecar.kv_api.calls import KvCalls
from parti_sidecar.running.key_watchers import KeyWatcher, KeyWatchers
from parti_sidecar.running.sidecar import RunningSidecar
from parti_sidecar.running.store_access import StoreSidecar

# The most watches of keys, and separately the most watches and waits of locks, so that watches
# cannot keep a lock from being passed on. gRPC and HTTP each have both limits.
WATCHERS_MAX = 1_024
WATCH_CHANGES_MAX = 1_024  # history entries scanned for one reply
WATCH_PROGRESS_S = 10.0  # interval of progress reports to a watch without changes

_REWOUND = " (a new cluster or a forced quorum): read the range again, then watch from its revision"


@dataclass(slots=True)
class PrefixWatch:
    """Lets a watch sleep through the changes of other keys. Clear `changed` before each read."""

    changed: asyncio.Event
    _store: KvStore
    _index: KeyWatchers
    _watcher: KeyWatcher

    async def wait(self, reached: Revision, timeout_s: float) -> Revision:
        """Wait for a change after `reached`; return the revision from which to read on."""
        if reached < self._store.revision:  # the store has changed during a report
            return reached
        self._watcher.is_idle = True
        await within(self.changed.wait(), timeout_s)
        return max(reached, self._index.resume(self._watcher))


class Watches:
    """The watchers of one API.

    `history_id` returns a name that changes whenever the store's revisions may repeat.
    """

    def __init__(self, sidecar: StoreSidecar, history_id: Callable[[], str] = str) -> None:
        self.history_id = history_id
        self.stopping = False
        self._sidecar = sidecar
        self._calls = KvCalls(sidecar)
        self._of_keys: set[asyncio.Event] = set()
        self._of_locks: set[asyncio.Event] = set()

    @property
    def progress_s(self) -> float:
        """The interval of progress reports."""
        return WATCH_PROGRESS_S

    def is_full(self, lock: bytes | None = None) -> bool:
        """Return whether another watcher of a lock or, without a name, of keys would be refused."""
        return len(self._of_keys if lock is None else self._of_locks) >= WATCHERS_MAX

    def check_room(self, lock: bytes | None = None) -> None:
        """Raise PartiError if `is_full`."""
        if self.is_full(lock):
            what = "watches of keys" if lock is None else "watches and waits of locks"
            text = f"this sidecar already serves {WATCHERS_MAX} {what}, which is the limit"
            refuse(Reason.OVERLOADED, f"{text}: close some of them")

    def prepare_to_stop(self) -> None:
        """Make every watch report its progress now, and after each further revision.

        After a restart the history begins at the last snapshot. A watch of a quiet prefix that
        resumed from its last periodic report could fail with COMPACTED although it missed nothing.
        """
        self.stopping = self._sidecar.store_watchers.wakes_all = True
        for changed in self._of_keys | self._of_locks:
            changed.set()

    async def start(self, after: int | None, history_id: str) -> tuple[KvStore, Revision]:
        """Return the store and the revision to watch from. Raise if revisions have gone back."""
        if after is None:
            store = await self._calls.read(TIMEOUT_MS)
            return store, store.revision
        store = self._calls.store()
        if history_id and history_id != self.history_id():
            refuse(Reason.COMPACTED, f"the store was replaced since revision {after}{_REWOUND}")
        # The requested revision is unknown here, but this member may only be lagging.
        if after > store.revision:
            store = await self._calls.read(TIMEOUT_MS)
        if after > store.revision:
            text = f"revision {after} is ahead of the store, which is at {store.revision}"
            refuse(Reason.COMPACTED, text + _REWOUND)
        return store, Revision(after)

    @contextmanager
    def watching_keys(self, store: KvStore, prefix: bytes) -> Iterator[PrefixWatch]:
        """Yield a watch of the keys with a prefix."""
        self.check_room()
        changed = asyncio.Event()
        watcher = KeyWatcher(prefix, changed.set)
        self._of_keys.add(changed)
        try:
            with self._sidecar.store_watchers.watch_keys(store, watcher) as index:
                yield PrefixWatch(changed, store, index, watcher)
        finally:
            self._of_keys.remove(changed)

    @contextmanager
    def watching(self, lock: bytes, waiter: SessionId | None = None) -> Iterator[asyncio.Event]:
        """Yield an event that is set when the named lock changes.

        For a `waiter`, it is set only when that session has got the lock or left the queue.
        Otherwise each handover would run the tasks of all waiters.
        """
        self.check_room(lock)
        changed, store = asyncio.Event(), self._calls.store()

        def wake() -> None:
            if waiter is None or not store.locks.waits(lock, waiter):
                changed.set()

        stop = self._sidecar.store_watchers.watch_lock(lock, wake)
        self._of_locks.add(changed)
        try:
            yield changed
        finally:
            self._of_locks.remove(changed)
            stop()


def history_id_of(sidecar: RunningSidecar) -> str:
    """Return the name of the store's history, which a new cluster or a forced quorum changes."""
    return f"{sidecar.membership.cluster_id}/{sidecar.membership.incarnation}"


def changes_after(
    store: KvStore, revision: Revision, prefix: bytes
) -> tuple[tuple[list[Change], Revision], int]:
    """Return the next changes with the revision that they reach, and their size in bytes."""
    try:
        changes, reached = store.history.after(revision, prefix, WATCH_CHANGES_MAX)
    except HistoryCompactedError as error:
        raise PartiError(Failure(Reason.COMPACTED, Executed.NO, str(error))) from error
    return (changes, reached), sum(len(each.key) + len(each.value or b"") for each in changes)


async def within(work: Awaitable[object], timeout_s: float) -> bool:
    """Await the work; return False if it timed out."""
    try:
        async with asyncio.timeout(timeout_s):
            await work
    except TimeoutError:
        return False
    return True
