"""What watches of keys and locks share over gRPC and HTTP: their limit, start and wake-ups."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager

from parti_kv.errors import HistoryCompactedError
from parti_kv.store import KvStore
from parti_kv.values import Change, Revision
from parti_shard.errors import Executed, Failure, PartiError, Reason, refuse
from parti_shard.kv.access import TIMEOUT_MS
from parti_sidecar.kv_api.calls import KvCalls
from parti_sidecar.running.sidecar import RunningSidecar
from parti_sidecar.running.store_access import StoreSidecar

# The most watches of keys, and separately the most watches and waits of locks, so that watches
# cannot keep a lock from being passed on. gRPC and HTTP each have both limits.
WATCHERS_MAX = 1_024
WATCH_CHANGES_MAX = 1_024  # history entries scanned for one reply
WATCH_PROGRESS_S = 10.0  # interval of progress reports to a watch without changes

_REWOUND = " (a new cluster or a forced quorum): read the range again, then watch from its revision"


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
        self.stopping = True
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
    def watching(self, lock: bytes | None = None) -> Iterator[asyncio.Event]:
        """Yield an event that is set when the named lock changes or, without a name, any key."""
        self.check_room(lock)
        changed, watchers = asyncio.Event(), self._sidecar.store_watchers
        stop = (
            watchers.watch(changed.set) if lock is None else watchers.watch_lock(lock, changed.set)
        )
        events = self._of_keys if lock is None else self._of_locks
        events.add(changed)
        try:
            yield changed
        finally:
            events.remove(changed)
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
