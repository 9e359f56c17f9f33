"""Finds the fields of an argument whose values may have come from a default's factory.

Only a pydantic model records what its caller has set. In any other record, `Order(5)` equals
`Order(5, id=...)` with the id that the factory would have returned, so a value counts as set only
if the factory cannot have returned it. Calling a factory twice proves nothing: `date.today` and
`os.getpid` return equal values, and other ones for a retry.
"""

import builtins
import dis
import uuid
from collections.abc import Callable, Iterator
from datetime import date, time
from types import FunctionType, ModuleType
from typing import Any, Final

from parti.entities._model.newer_attributes import function_factory, has_computed_default
from parti.entities._model.values import records
from parti.entities._model.values.hints import per_class
from parti.entities._model.values.located import objects_in

_TIMES_AND_IDS: Final = (date, time, uuid.UUID, str, bytes, int, float)
# Any of them counts for each, because the caller's release may use another than the worker's.
_UUID_FACTORIES: Final = {1: uuid.uuid1, 4: uuid.uuid4, 6: uuid.uuid6, 7: uuid.uuid7}
_CALL_OPERATIONS: Final = ("RESUME", "PUSH_NULL", "CALL", "RETURN_VALUE")


def possibly_computed(value: Any) -> Iterator[tuple[int, str]]:
    """Yield the fields outside of pydantic models that may hold a computed time or id."""
    for one in objects_in(value):
        for name, may_be_computed in _computed_fields(type(one)):
            if may_be_computed(getattr(one, name, None)):
                yield id(one), name


@per_class
def _computed_fields(cls: Any) -> list[tuple[str, Callable[[object], bool]]]:
    declared = {} if records.is_model(cls) else records.fields(cls) or {}
    return [
        (name, _is_new_uuid if _returns_uuid(function_factory(cls, name)) else _is_time_or_id)
        for name in declared
        if has_computed_default(cls, name)
    ]


def _is_time_or_id(value: object) -> bool:
    return isinstance(value, _TIMES_AND_IDS)


def _is_new_uuid(value: object) -> bool:
    """Return whether a value is a UUID from the clock or from chance, or the text of one."""
    try:
        parsed = uuid.UUID(value) if isinstance(value, str) else value
    except ValueError:
        return False
    return isinstance(parsed, uuid.UUID) and parsed.version in _UUID_FACTORIES


def _returns_uuid(factory: object) -> bool:
    """Return whether a factory does nothing but create a UUID, and perhaps take its text."""
    used = [factory] if factory in _UUID_FACTORIES.values() else _globals_called(factory)
    others = [one for one in used if one is not str]
    return len(others) == 1 and any(others[0] is one for one in _UUID_FACTORIES.values())


def _globals_called(function: object) -> list[object]:
    """Return the globals that a function uses, or none if it does more than call and take `hex`."""
    if not isinstance(function, FunctionType):
        return []
    used: list[object] = []
    for step in dis.get_instructions(function):
        name = step.argval
        if step.opname == "LOAD_GLOBAL":
            used.append(function.__globals__.get(name, vars(builtins).get(name)))
        elif step.opname == "LOAD_ATTR" and used and isinstance(used[-1], ModuleType):
            used[-1] = vars(used[-1]).get(name)
        elif step.opname not in _CALL_OPERATIONS and (step.opname, name) != ("LOAD_ATTR", "hex"):
            return []
    return used
