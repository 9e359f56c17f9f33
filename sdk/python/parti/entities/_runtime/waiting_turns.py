"""Remembers the turns that have run and wait for newer code, so that a retry does not run them.

Such a turn would have dropped a saved value that this code does not declare. Its method may have
had other effects, such as a mail. So it runs here again only when the entity has lost that value.
"""

from collections import OrderedDict

from parti.entities import _limits as limits
from parti.entities._model.activity import Turn
from parti.entities._runtime.code import DroppedValueError
from parti.entities._runtime.records import LoadedEntity


class WaitingTurns:
    """The waiting turns of one worker. Above the limit, it forgets the least recently retried."""

    def __init__(self) -> None:
        self.known: OrderedDict[bytes, tuple[str, bytes]] = OrderedDict()  # the reason and value

    def note(self, loaded: LoadedEntity, turn: Turn, error: DroppedValueError) -> None:
        """Remember a turn, unless it belongs to a call without an id, which has no retries."""
        if name := _name(turn):
            value = error.saved[: limits.WAITING_VALUE_BYTES_MAX]
            self.known[name] = str(error), value if _has(loaded, value) else b""
            if len(self.known) > limits.WAITING_TURNS_MAX:
                self.known.popitem(last=False)

    def check(self, loaded: LoadedEntity, turn: Turn) -> None:
        """Raise DroppedValueError if the turn still waits."""
        found = self.known.pop(name := _name(turn), None)
        if found is not None and _has(loaded, found[1]):
            self.known[name] = found
            raise DroppedValueError(*found)


def _name(turn: Turn) -> bytes:
    """Return what the attempts of a turn have in common. A failed call's id may be used again."""
    return turn.name + turn.digest if turn.name else turn.origin


def _has(loaded: LoadedEntity, value: bytes) -> bool:
    """Return whether an entity has a value. The host has no `unknown`, only the whole state."""
    return value in (loaded.unknown or loaded.state)
