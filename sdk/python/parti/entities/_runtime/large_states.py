"""Warns of a state that is large enough to slow its turns down, before it reaches the limit."""

from parti.entities._model.saved_fields import SavedFields
from parti.entities._model.storable import largest_field
from parti.entities._runtime.common import logger
from parti.entities.stores import EntityId


class LargeStates:
    """Logs the first large state of each kind."""

    def __init__(self) -> None:
        self._kinds: set[str] = set()

    def note(self, entity: EntityId, state: bytes) -> None:
        """Take a state in MessagePack or JSON that exceeds `STATE_BYTES_WARNING`."""
        if entity[0] not in self._kinds:
            self._kinds.add(entity[0])
            cause = largest_field(SavedFields(state).plain)
            logger.warning(
                "%s %r has %d bytes, which each turn encodes: %s", *entity, len(state), cause
            )
