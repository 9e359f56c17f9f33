"""Gives a running call the state and the arguments that `TypedKeys.unified` has chosen."""

from collections.abc import Iterator
from contextlib import contextmanager

from parti.entities._model.activity import SharedCall, Turn
from parti.entities._model.methods import Arguments
from parti.entities._runtime.code import Target
from parti.entities._runtime.python import instances
from parti.entities._runtime.records import LoadedEntity


@contextmanager
def for_turn(loaded: LoadedEntity, target: Target, turn: Turn) -> Iterator[Arguments]:
    """Convert an entity's keys in memory, and yield the arguments for a turn.

    The conversion is undone if the turn only reads or fails, unless the entity's object is kept.
    """
    before, unknown = loaded.state, loaded.unknown
    state, loaded.unknown, arguments, turn.key_classes = target.kind.keys.unified(
        before, target.method, target.arguments, loaded.id[1], holder=loaded, unknown=unknown
    )
    if state != before:
        instances.discard(loaded)  # its private attributes may have the former keys
        loaded.state = state
    try:
        yield arguments
    finally:
        if state != before and loaded.state == state and loaded.instance is None:
            loaded.state, loaded.unknown = before, unknown


def for_reading(
    loaded: LoadedEntity, state: bytes, target: Target, arguments: Arguments, call: SharedCall
) -> tuple[bytes, Arguments]:
    """Return the state and the arguments for a shared method, without changing the entity."""
    if target.kind.keys.classes:
        state, _, arguments, call.key_classes = target.kind.keys.unified(
            state, target.method, arguments, loaded.id[1], holder=loaded
        )
    return state, arguments
