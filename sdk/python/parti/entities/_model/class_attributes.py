"""Finds the mutable class attributes that all entities of a process would share by mistake."""

import inspect
from collections.abc import Iterator, MutableMapping, MutableSequence, MutableSet

from parti.entities._model.kinds import Kind
from parti.entities._model.values import records
from parti.entities._model.values.annotations import declared_as_shared


def shared_by_mistake(kind: Kind) -> Iterator[str]:
    """Yield an error for each mutable attribute that is no field, `ClassVar` or constant."""
    declared = {*kind.hints, *declared_as_shared(kind.cls)}
    for name, value in inspect.getmembers_static(kind.cls):
        is_meant = name in declared or name.isupper() or name.endswith("__")
        if not (is_meant or name.startswith("_parti_")) and _is_mutable(kind, value):
            own = "move it to `__init__`" if name[0] == "_" else "annotate it as a field"
            yield (
                f"all entities of a process would share the {type(value).__name__} in "
                f"{kind.cls.__name__}.{name}: {own} to give each its own, or annotate it as "
                "ClassVar to share it"
            )


def _is_mutable(kind: Kind, value: object) -> bool:
    """Return whether a value is mutable data. A library's objects, such as clients, are not."""
    cls = type(value)
    if isinstance(value, MutableSequence | MutableMapping | MutableSet):
        return True
    is_own_record = records.is_record(cls) and not kind.modules.is_library(cls.__module__)
    return is_own_record and not records.is_frozen(cls)
