"""Records the state that a turn of a Python entity has left."""

from parti.entities import _limits as limits
from parti.entities._model.kinds import Kind
from parti.entities._runtime.large_states import LargeStates
from parti.entities._runtime.records import Effect, new_tuple
from parti.entities.stores import Saved


class States:
    """Puts new states into their entities and effects, and warns of large ones."""

    def __init__(self) -> None:
        self._large = LargeStates()

    def record(
        self,
        effect: Effect,
        kind: Kind,
        state: bytes,
        with_unknown: tuple[bytes, bytes] | None,
        blank: bytes | None = None,
    ) -> None:
        """Take a state, and its `UnknownFields.saved_form` if any. The state `blank` has no row."""
        loaded, deleted = effect.loaded, blank is not None and state == blank
        data, unknown = (b"", b"") if with_unknown is None else with_unknown
        if deleted:
            effect.states[loaded.id] = None
        elif state != loaded.state or unknown != loaded.unknown or not loaded.in_database:
            data = data or kind.saved_form(state)
            effect.states[loaded.id] = new_tuple(Saved, (kind.version, data))
            effect.size_bytes += len(data)
        loaded.state, loaded.unknown = state, unknown
        loaded.in_database, loaded.is_new = not deleted, deleted
        if len(state) > limits.STATE_BYTES_WARNING:
            self._large.note(loaded.id, state)
