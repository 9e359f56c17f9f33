"""Reads the logs of the entities that a scan passes. Short logs share a query."""

import itertools
from collections import deque
from collections.abc import AsyncIterator, Container, Iterator

import msgspec

from parti.entities._model.logs import Bounds
from parti.entities._model.maps import is_map
from parti.entities._runtime.logs import ENTRY_KIND, Row
from parti.entities.stores import Saved
from parti.entities.stores._scan import PAGE_ROWS, Scan


class ScannedLogs:
    """Holds a page of entities and a page of entries.

    `names` are the logs that the caller will read; None stands for all.
    """

    def __init__(self, scan: Scan, names: Container[str] | None) -> None:
        self._scan = scan
        self._names = names
        # The unread short logs of the current entity, and of each later one in its page.
        self._ahead = deque[list[Bounds]]()
        self._entries: dict[str, Saved | None] = {}  # None if the entry is missing

    async def states(self, kind: str) -> AsyncIterator[tuple[str, Saved]]:
        """Yield the keys and states of a kind. Call `entries` only for the latest one."""
        async for page in self._scan.pages(kind):
            self._ahead = deque(self._short_logs(saved) for _, saved in page)
            for pair in page:
                yield pair
                self._ahead.popleft()

    async def entries(self, log: Bounds) -> AsyncIterator[tuple[str, Saved]]:
        """Yield the keys and entries of a log, in order, without those that are missing."""
        if log not in self._ahead[0]:
            after = log.key(log.first - 1) if log.first else log.id
            async for pair in self._scan.states(ENTRY_KIND, after, log.key(log.end)):
                yield pair
            return
        self._ahead[0].remove(log)
        for position, key in enumerate(_keys(log), log.first):
            if key not in self._entries:
                logs = itertools.chain([log._replace(first=position)], *self._ahead)
                keys = itertools.islice(itertools.chain.from_iterable(map(_keys, logs)), PAGE_ROWS)
                self._entries = await self._scan.named(ENTRY_KIND, [*keys])
            if (entry := self._entries[key]) is not None:
                yield key, entry

    def _short_logs(self, saved: Saved) -> list[Bounds]:
        try:
            logs, names = Row.of(saved).logs, self._names
        except msgspec.DecodeError:  # which the caller reports when it reaches this entity
            return []
        wanted = (log for name, log in logs.items() if names is None or name in names)
        return [log for log in wanted if log.end - log.first < PAGE_ROWS and not is_map(log)]


def _keys(log: Bounds) -> Iterator[str]:
    return map(log.key, range(log.first, log.end))
