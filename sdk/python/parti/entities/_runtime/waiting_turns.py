"""Remembers the turns that have run and wait for newer code, so that a retry does not run them.

Such a turn would have dropped a saved value that this code does not declare. Its method may have
had other effects, such as a mail. So it runs here again only when the entity has lost that value,
or when the entry of a map that had the value is gone or changed.
"""

from collections import OrderedDict

from parti.entities import _limits as limits
from parti.entities._model.activity import Turn
from parti.entities._model.maps import EntryMark, LogsAndMaps
from parti.entities._runtime.code import DroppedValueError
from parti.entities._runtime.records import LoadedEntity


class WaitingTurns:
    """The waiting turns of one worker. Above the limit, it forgets the least recently retried."""

    def __init__(self) -> None:
        # The arguments of each turn's error.
        self.known: OrderedDict[bytes, tuple[str, bytes, tuple[EntryMark, ...]]] = OrderedDict()

    def note(self, loaded: LoadedEntity, turn: Turn, error: DroppedValueError) -> None:
        """Remember a turn, unless it belongs to a call without an id, which has no retries."""
        if name := _name(turn):
            value = error.saved[: limits.WAITING_VALUE_BYTES_MAX]
            entries = tuple(error.entries[: limits.WAITING_ENTRIES_MAX])
            self.known[name] = str(error), value if _has(loaded, value) else b"", entries
            self.known.move_to_end(name)
            if len(self.known) > limits.WAITING_TURNS_MAX:
                self.known.popitem(last=False)

    async def check(self, loaded: LoadedEntity, turn: Turn) -> None:
        """Raise DroppedValueError if the turn still waits. A failed lookup forgets nothing."""
        if found := self.known.get(name := _name(turn)):
            if _has(loaded, found[1]) and await _are_unchanged(turn, found[2]):
                raise DroppedValueError(*found)
            self.known.pop(name, None)


async def _are_unchanged(turn: Turn, entries: tuple[EntryMark, ...]) -> bool:
    for entry in entries:
        if not (isinstance(turn.logs, LogsAndMaps) and await turn.logs.is_unchanged(entry)):
            return False
    return True


def _name(turn: Turn) -> bytes:
    """Return what the attempts of a turn have in common. A failed call's id may be used again."""
    return turn.name + turn.digest if turn.name else turn.origin


def _has(loaded: LoadedEntity, value: bytes) -> bool:
    """Return whether an entity has a value. The host has no `unknown`, only the whole state."""
    return value in (loaded.unknown or loaded.state)
