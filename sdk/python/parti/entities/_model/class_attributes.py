"""Finds the class attributes that all entities of a process would share by mistake.

No list of mutable classes can be complete, so this module lists the values that are safe to share.
"""

import inspect
import re
import struct
from collections.abc import Iterator
from contextlib import suppress
from datetime import tzinfo
from enum import Enum
from operator import attrgetter, itemgetter, methodcaller
from types import EllipsisType, GenericAlias, MappingProxyType, ModuleType
from typing import Any, Final

from parti.entities._model.kinds import Kind
from parti.entities._model.values import records
from parti.entities._model.values.annotations import declared_as_shared
from parti.entities._model.values.compare import FROZEN_DICTS, IMMUTABLE
from parti.entities._model.values.plain import VALUE_ERRORS, pack
from parti.entities._model.values.scalars import is_numpy, is_value_type
from parti.entities._model.values.sentinels import is_sentinel

_SAFE: Final = (
    *IMMUTABLE,
    *(Enum, range, slice, tzinfo, EllipsisType, re.Pattern, struct.Struct),
    *(type, GenericAlias, ModuleType, attrgetter, itemgetter, methodcaller),
)
_SAFE_MODULES: Final = ("_abc", "typing", "typing_extensions", "unittest.mock")
_LOGGING_PACKAGES: Final = ("logging", "loguru", "structlog")


def shared_by_mistake(kind: Kind) -> Iterator[str]:
    """Yield an error for each unsafe attribute that is no field, `ClassVar` or constant."""
    declared = {*kind.hints, *declared_as_shared(kind.cls)}
    for name, value in inspect.getmembers_static(kind.cls):
        is_meant = name in declared or name.isupper() or name.endswith("__")
        if not (is_meant or name.startswith("_parti_") or _is_safe(value, set())):
            yield (
                f"all entities of a process would share the {type(value).__name__} in "
                f"{kind.cls.__name__}.{name}: {_remedy(name, value)} to give each its own, or "
                "annotate it as ClassVar to share it"
            )


def _remedy(name: str, value: object) -> str:
    if not name.startswith("_"):
        with suppress(*VALUE_ERRORS):
            pack(value)
            return "annotate it as a field"
    return f"move it to `self.{name if name[0] == '_' else '_' + name}` in `__init__`"


def _is_safe(value: Any, seen: set[int]) -> bool:
    """Return whether a value is code, a logger, or immutable at every depth."""
    cls = type(value)
    if id(value) in seen or cls is object or is_sentinel(value) or issubclass(cls, _SAFE):
        return True
    if hasattr(cls, "__get__") or inspect.isroutine(value) or any(map(_is_listed, cls.__mro__)):
        return True
    if (parts := _immutable_parts(value)) is None:
        is_scalar = is_value_type(cls) or is_numpy(value)
        return is_scalar and cls.__hash__ is not None
    seen.add(id(value))
    return all(_is_safe(part, seen) for part in parts)


def _is_listed(cls: type) -> bool:
    """Return whether instances of a class are annotations, loggers or a test's mocks."""
    is_logger = cls.__module__.partition(".")[0] in _LOGGING_PACKAGES and "Logger" in cls.__name__
    is_base = cls.__name__ in ("Generic", "Protocol")  # of the application's own classes
    return is_logger or (cls.__module__ in _SAFE_MODULES and not is_base)


def _immutable_parts(value: Any) -> list[Any] | None:
    """Return what a container or record holds, or None if it may be possible to change it."""
    cls = type(value)
    if issubclass(cls, tuple | frozenset):
        return [*value]
    if issubclass(cls, (MappingProxyType, *FROZEN_DICTS)):
        return [*value, *value.values()]
    # The private attributes of a frozen pydantic model can be assigned.
    is_frozen = records.is_record(cls) and records.is_frozen(cls)
    if is_frozen and not getattr(cls, "__private_attributes__", None):
        return [*records.attributes(value).values()]
    return None
