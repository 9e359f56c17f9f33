"""The reminders and tells of one partition that keep failing, for the metrics. No I/O."""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager

from parti.entities import _limits as limits
from parti.entities.stores import DueId


class FailingRows:
    """Follows a partition's commits. `survey.py` adds the rows that failed before its take."""

    __slots__ = ("_changed", "is_surveyed", "names")

    def __init__(self) -> None:
        self.names: set[DueId] = set()
        self.is_surveyed = False
        self._changed: set[DueId] | None = None  # the rows that were saved during a query

    def add(self, name: DueId) -> None:
        if len(self.names) < limits.DUE_FAILING_MAX:
            self.names.add(name)

    def saved(self, changed: Iterable[DueId], failing: DueId | None) -> None:
        """Note the rows that a turn has saved, and which of them keeps failing."""
        if self.names:
            self.names.difference_update(changed)
        if self._changed is not None:
            self._changed.update(changed)
        if failing:
            self.add(failing)

    @contextmanager
    def reading(self) -> Iterator[list[DueId]]:
        """Add the rows that the block finds, unless a commit has changed them meanwhile."""
        found: list[DueId] = []
        changed = self._changed = set()
        try:
            yield found
        finally:
            self._changed = None
        for name in found:
            if name not in changed:
                self.add(name)
