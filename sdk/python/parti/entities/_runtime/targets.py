"""Finds the kind and the method that a call names."""

from collections.abc import Mapping

from parti.entities._model.wire import Call, Plan, checked_since
from parti.entities._runtime.code import CANCEL, RefusedError, ServedKind, ServedMethod, Target
from parti.entities._runtime.records import new_tuple
from parti_common.formats.entity_calls import CANCEL_SUFFIX, NOT_FOUND


def target_of(
    kinds: Mapping[str, ServedKind], of: str, name: str, given: Call | Plan, *, msgpack: bool
) -> Target:
    """Return a method with a call's arguments. Raises RefusedError or TypeError."""
    try:
        kind, method = _find(kinds, of, name)
    except RefusedError:
        if of in kinds:  # a higher version may have added the method
            checked_since(given, f"{of}.{name}", kinds[of].version)
        raise
    return new_tuple(Target, (kind, method, method.read(given, msgpack=msgpack)))


def cancellation_target(kinds: Mapping[str, ServedKind], call: Call) -> Target:
    """Turn a cancellation into the call that it names, and return that call's method."""
    call.call, call.stream = call.call.removesuffix(CANCEL_SUFFIX), False
    of, _, name = call.call.rpartition(".")
    kind, method = _find(kinds, of, name)
    if method.shared or call.id == "":
        why = "is shared" if method.shared else "has no id"
        raise RefusedError(f"only a turn with an id can be cancelled, and {call.call} {why}")
    return Target(kind, method, CANCEL)


def kind_named(kinds: Mapping[str, ServedKind], name: str) -> ServedKind:
    """Return a served kind; raise RefusedError if there is none of that name."""
    kind = kinds.get(name)
    if kind is None:
        raise RefusedError(f"this worker has no kind {name!r}, only {', '.join(kinds)}", NOT_FOUND)
    return kind


def _find(kinds: Mapping[str, ServedKind], of: str, name: str) -> tuple[ServedKind, ServedMethod]:
    kind = kind_named(kinds, of)
    method = kind.methods.get(name)
    if method is None:
        text = f"{of} has no method {name!r}, only {', '.join(kind.methods)}"
        raise RefusedError(text, NOT_FOUND)
    return kind, method
