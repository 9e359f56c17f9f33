"""Keeps the recent changes of maps, which are all that a worker caches of them.

Rows change, so a query alone shows neither what a turn nor what a shared method must see. A turn
adds the changes that are not saved yet, and a shared method undoes those after its state. A saved
change is kept only while a shared method may need it, and within two limits.
"""

from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import islice

from parti.entities import _limits as limits
from parti.entities._model.logs import Bounds
from parti.entities._model.maps import Rows, size_of


@dataclass(slots=True, eq=False)
class Change:
    """What one turn did to one map."""

    old: Bounds
    new: Bounds | None  # None if it cleared the map
    before: Rows
    after: Rows
    deleted_ms: int = 0  # when the deletion of a cleared map's rows begins

    @property
    def size_bytes(self) -> int:
        """What it counts toward the limits once it is saved, and has only its old rows."""
        return size_of(self.before) or limits.ROW_BYTES


@dataclass(slots=True, eq=False)
class _History:
    """The changes of one entity, in order. Each has a position."""

    first: int = 0  # the position of the oldest
    saved: deque[Change] = field(default_factory=deque)
    saved_bytes: int = 0
    unsaved: deque[Change] = field(default_factory=deque)
    # By a header's id and then by key, the last unsaved change.
    latest: dict[str, dict[str, Change]] = field(default_factory=dict)
    readers: dict[object, int] = field(default_factory=dict)  # the first position that each needs

    @property
    def end(self) -> int:
        return self.first + len(self.saved) + len(self.unsaved)


class MapChanges:
    """The changes of one worker. An entity has a record only while it has changes or readers."""

    def __init__(self) -> None:
        self.saved_bytes = 0
        self._histories: dict[object, _History] = {}

    def add(self, entity: object, change: Change) -> None:
        """Keep a change that is not saved yet."""
        history = self._history(entity)
        history.unsaved.append(change)
        if change.after:
            history.latest.setdefault(change.old.id, {}).update(dict.fromkeys(change.after, change))

    def settle(self, entity: object) -> None:
        """Note that the oldest unsaved change is saved, or lost together with its partition."""
        history = self._histories[entity]
        change = history.unsaved.popleft()
        latest = history.latest.get(change.old.id, {})
        for key in change.after:
            if latest[key] is change:
                del latest[key]
        if not latest:
            history.latest.pop(change.old.id, None)
        change.after = {}
        history.saved.append(change)
        history.saved_bytes += (size_bytes := change.size_bytes)
        self.saved_bytes += size_bytes
        self._trim(entity)
        while self.saved_bytes > limits.MAP_CHANGES_BYTES_MAX:
            self._drop_oldest(max(self._histories.values(), key=lambda one: one.saved_bytes))

    def unsaved(self, entity: object, header: Bounds) -> dict[str, Change]:
        """Return the last unsaved change of each key of a map."""
        history = self._histories.get(entity)
        return history.latest.get(header.id, {}) if history else {}

    def position(self, entity: object) -> int:
        """Return the position of the entity's next change. It holds while there is a reader."""
        history = self._histories.get(entity)
        return history.end if history else 0

    def hold(self, entity: object, reader: object, position: int) -> None:
        """Keep the changes from a position on for a reader, instead of those that it held."""
        self._history(entity).readers[reader] = position
        self._trim(entity)

    def release(self, entity: object, reader: object) -> None:
        """Keep no more changes for a reader."""
        del self._histories[entity].readers[reader]
        self._trim(entity)

    def since(self, entity: object, reader: object, header: Bounds) -> Iterator[Change]:
        """Yield the changes that followed a state of a map, unless the first of them is gone."""
        history, at = self._histories[entity], header[:3]
        skipped = max(0, history.readers[reader] - history.first)
        for change in (*islice(history.saved, skipped, None), *history.unsaved):
            if change.old[:3] == at:
                yield change
                if change.new is None:
                    return
                at = change.new[:3]

    def _history(self, entity: object) -> _History:
        if entity not in self._histories:
            self._histories[entity] = _History()
        return self._histories[entity]

    def _trim(self, entity: object) -> None:
        history = self._histories[entity]
        needed = min(history.readers.values(), default=history.end) if history.saved else 0
        while history.saved and (
            history.first < needed or history.saved_bytes > limits.MAP_ENTITY_CHANGES_BYTES_MAX
        ):
            self._drop_oldest(history)
        if not (history.readers or history.unsaved):
            del self._histories[entity]

    def _drop_oldest(self, history: _History) -> None:
        size_bytes = history.saved.popleft().size_bytes
        history.first += 1
        history.saved_bytes -= size_bytes
        self.saved_bytes -= size_bytes
