"""The exact form: a tree of MessagePack values that records types, zones and hidden attributes.

Scalars and lists represent themselves. Every other value is a map with these keys:

    t  the tag: a key of `_TEXTS` or `_CONTAINERS`, "time", "enum", "secret", "text", "scalar",
       "sentinel" or "record"
    v  the content
    c  the class as module, name, and whether it is the only class that the annotation names
    g  the origin and arguments of a generic pydantic model, whose class may not exist yet
    x  a time zone, a `maxlen`, the default of a `defaultdict`, or a record's undeclared attributes
    h  true if the record's `__post_init__` has to recreate attributes that cannot be saved
    s  the fields of a pydantic model that were set explicitly
    p  the keys of a record that hold a plain form, because the writer did not know their fields

Reading imports no module that only the data names, and creates only records, enums, containers and
a few value types.
"""

import contextlib
import copy
import fractions
import functools
import operator
import pathlib
import re
import sys
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, Iterator, Sequence
from contextvars import ContextVar
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from types import UnionType
from typing import Any, Final, Union
from uuid import UUID
from zoneinfo import ZoneInfo

import msgspec

from parti.entities._model.values import records
from parti.entities._model.values.annotations import FAILURES, Spelled, as_release_0_8
from parti.entities._model.values.compare import (
    CONTAINERS,
    DICTS,
    FROZEN_DICTS,
    SCALARS,
    is_mutable,
    same,
    zone_name,
)
from parti.entities._model.values.decoding import SAVED
from parti.entities._model.values.hints import cached, generic_parts, mentioned
from parti.entities._model.values.lazy_imports import complete_imports, resolved
from parti.entities._model.values.plain import RecordKey, hashable, pack, unpack, unsupported
from parti.entities._model.values.scalars import as_builtin, base_of, is_value_type
from parti.entities._model.values.sentinels import SentinelClass, class_of, is_sentinel

Scope = tuple[type, ...]  # the classes that the annotation of the enclosing field names
Named = dict[int, tuple[Any, str]]  # by id, the dicts of records, each with the name of its class

# Returns the class for a written module and name, if the reader has that module under another
# name: as the copy of a previous version, or as an import of the writer's `__main__`.
COPIED_CLASS: Final[ContextVar[Callable[[str, str], type | None] | None]] = ContextVar(
    "parti-copied-class", default=None
)

_TEXTS: Final = {x.__name__: x for x in (Decimal, UUID, date, timedelta, bytearray)}
_DICT_SUBCLASSES: Final[tuple[type[Any], ...]] = (defaultdict, OrderedDict, Counter)
_CONTAINERS: Final[dict[str, Any]] = {x.__name__: x for x in (*_DICT_SUBCLASSES, *CONTAINERS)}
_FACTORIES: Final = {x.__name__: x for x in (*SCALARS, *CONTAINERS, Counter, Decimal)}
# The modules of saved value types, which the reader's application need not have imported.
# Python 3.13 defined paths in `pathlib._local`.
_STANDARD_MODULES: Final = {"fractions": fractions, "pathlib._local": pathlib}
_HOOK_MARK: Final = pack("h") + pack(True)
_HAS_VARIABLE: Final = re.compile(r"\[.*(TypeVar|[~+-][A-Z_])")  # depends on the version of Python


class UnknownClassError(TypeError):
    """A value names a class that this process has not loaded, or cannot identify."""

    def __init__(self, module: str, qualname: str, candidates: Sequence[str] = ()) -> None:
        text = "import it in every process, or name it in the annotation"
        if candidates:
            text = (
                f"{' and '.join(candidates)} each have a class of that name; "
                f"keep a module {module} that imports the right one, and import it in every process"
            )
        super().__init__(f"the class {module}.{qualname} is not known: {text}")
        self.name = qualname.rpartition(".")[2]


class Writer:
    """Encodes one value together with its exact types; raises TypeError for an unsupported type."""

    def __init__(self) -> None:
        self._seen: dict[int, object] = {}
        self._undeclared = False

    def write(self, value: Any, scope: Scope) -> Any:
        """Return a serializable tree that describes the value and the types of all its parts."""
        cls = type(value)
        if cls in SCALARS:
            return value
        if is_mutable(value):
            if self._undeclared and id(value) in self._seen:
                raise TypeError("an undeclared attribute refers to another part of the value")
            self._seen[id(value)] = value
        if cls is list:
            return [self.write(item, scope) for item in value]
        if isinstance(value, CONTAINERS) and not isinstance(value, Enum):
            return self._container(value, scope)
        if records.fields(cls) is not None:
            return self._record(value, scope)
        return self._leaf(value, scope)

    def _leaf(self, value: Any, scope: Scope) -> dict[str, Any]:
        cls = type(value)
        if cls in _TEXTS.values():
            return {"t": cls.__name__, "v": unpack(pack(value))}
        if cls in (datetime, time):
            return {"t": "time", "v": value.isoformat(), "x": [zone_name(value), value.fold]}
        if value is msgspec.UNSET:
            return {"t": "unset", "v": None}
        if is_sentinel(value):
            return {"t": "sentinel", "c": _name(class_of(value), scope), "v": value.__name__}
        if isinstance(value, Enum):
            return {"t": "enum", "c": _name(cls, scope), "v": self.write(value.value, scope)}
        if hasattr(cls, "get_secret_value"):
            secret = self.write(value.get_secret_value(), scope)
            return {"t": "secret", "c": _name(cls, scope), "v": secret}
        if is_value_type(cls):
            return {"t": "text", "c": _name(cls, scope), "v": str(value)}
        if base_of(cls) in SCALARS and issubclass(cls, scope):
            return {"t": "scalar", "c": _name(cls, scope), "v": as_builtin(value)}
        raise unsupported(value)

    def _container(self, value: Any, scope: Scope) -> dict[str, Any]:
        tag = next(tag for tag, base in _CONTAINERS.items() if isinstance(value, base))
        node: dict[str, Any] = {"t": tag}
        if type(value) not in (_CONTAINERS[tag], RecordKey):
            node["c"] = _name(type(value), scope)
        if not isinstance(value, DICTS):
            node["v"] = [self.write(item, scope) for item in value]
        elif all(type(key) in (str, int) for key in value):
            node["v"] = {key: self.write(item, scope) for key, item in value.items()}
        else:
            node["v"] = [[self.write(x, scope) for x in pair] for pair in value.items()]
        if isinstance(value, deque):
            node["x"] = value.maxlen
        elif isinstance(value, defaultdict) and value.default_factory is not None:
            node["x"] = self._factory(value.default_factory, scope)
        return node

    def _factory(self, factory: Any, scope: Scope) -> Any:
        """Encode a defaultdict's factory: a built-in's name, or a list with the constant it
        returns.
        """
        if factory in _FACTORIES.values():
            return factory.__name__
        if getattr(factory, "__closure__", None) or not same(factory(), factory()):
            raise TypeError("the factory of a defaultdict must always return the same value")
        return [self.write(factory(), scope)]

    def _record(self, record: Any, scope: Scope) -> dict[str, Any]:
        cls, held = type(record), records.attributes(record)
        declared = records.fields(cls) or {}
        node: dict[str, Any] = {"t": "record", "c": _name(cls, scope), "v": {}}
        for name, field in declared.items():
            node["v"][name] = self.write(getattr(record, name), scope_of(field.spelled, scope))
        outer, self._undeclared = self._undeclared, True
        for name in (name for name in held if name not in declared):
            try:
                node["x"] = node.get("x", {}) | {name: self.write(held[name], scope)}
            except TypeError:
                # Mark the record so that decoding runs its post-init hook to recreate the omitted
                # attributes. The caller verifies the result.
                node["h"] = True
        self._undeclared = outer
        if records.is_model(cls):
            node["s"] = sorted(record.model_fields_set)
            is_known = scope.count(cls) == 1 or cls is _loaded(*node["c"][:2])  # see `scope_of`
            if generic_parts(cls)[1] and not is_known:
                with contextlib.suppress(TypeError):  # then the class has to exist in the reader
                    if _annotation(described := _described(cls)) is cls:
                        node["g"] = described
        return node


def scope_of(hint: Spelled, outer: Scope = ()) -> Scope:
    """Return the scope of a field's values, within the scope of the enclosing field.

    Where release 0.8 saw other classes, each is listed twice, so that none counts as the only one.
    Its workers would otherwise take the value for the only class that they see.
    """
    own, older = _mentioned_by_both(hint)
    return (own or outer) if own == older else (*(older or outer), *own) * 2


@cached
def _mentioned_by_both(hint: Spelled) -> tuple[Scope, Scope]:
    own = mentioned(hint)
    with as_release_0_8(), contextlib.suppress(*FAILURES):
        return own, mentioned(hint)
    return own, own


@contextlib.contextmanager
def main_imported_as(module: str) -> Iterator[None]:
    """Look for the classes of the writer's `__main__` in a module of the reader first."""

    def lookup(written: str, qualname: str) -> type | None:
        found = _loaded(module, qualname) if written == "__main__" else None
        return found if isinstance(found, type) else None

    token = COPIED_CLASS.set(lookup)
    try:
        yield
    finally:
        COPIED_CLASS.reset(token)


def read(node: Any, scope: Scope) -> Any:
    """Rebuild a value from the tree that `Writer.write` returned."""
    if isinstance(node, list):
        return [read(item, scope) for item in node]
    if not isinstance(node, dict):
        return node
    if node["t"] in _CONTAINERS:
        return _read_container(node, scope, functools.partial(read, scope=scope))
    return _read_record(node, scope) if node["t"] == "record" else _read_leaf(node, scope)


def read_for_upgrade(node: Any, scope: Scope, named: Named) -> Any:
    """Like `read`, but return a record as a dict and an enum as its value if its class is the only
    annotated one. The same happens to any value whose class is gone or no longer fits; the
    dict of such a record is added to `named`.
    """
    inner = functools.partial(read_for_upgrade, scope=scope, named=named)
    if isinstance(node, list):
        return [*map(inner, node)]
    if not isinstance(node, dict) or ("c" not in node and node["t"] not in _CONTAINERS):
        return read(node, scope)
    tag, content = node["t"], node["v"]
    with contextlib.suppress(TypeError, ValueError, msgspec.ValidationError):
        if tag in _CONTAINERS:
            return _read_container(node, scope, inner)
        if not (tag in {"record", "enum"} and node["c"][2]):
            return read(node, scope)
    if tag in _CONTAINERS:
        return _read_container({x: node[x] for x in node if x != "c"}, scope, inner)
    if tag == "record":
        raw = {name: inner(item) for name, item in (content | node.get("x", {})).items()}
        if not node["c"][2]:
            named[id(raw)] = raw, node["c"][1]
        return raw
    return inner(content)


def runs_hooks(data: bytes) -> bool:
    """Return False if certainly no record in an encoded tree has the key "h"."""
    return _HOOK_MARK in data


def without_plain(node: Any) -> Any:
    """Return a tree without the fields under "p", which the value's plain form has too."""
    if isinstance(node, list):
        return [*map(without_plain, node)]
    if not isinstance(node, dict):
        return node
    rest, content = {key: node[key] for key in node if key != "p"}, node["v"]
    if not isinstance(content, dict) or node["t"] not in ("record", *_CONTAINERS):
        return rest | {"v": without_plain(content)}
    plain = node.get("p", ())
    return rest | {"v": {x: without_plain(item) for x, item in content.items() if x not in plain}}


def _read_leaf(node: dict[str, Any], scope: Scope) -> Any:
    tag, content = node["t"], node["v"]
    if tag in _TEXTS:
        return msgspec.convert(content, _TEXTS[tag])
    if tag == "time":
        moment = (datetime if "T" in content else time).fromisoformat(content)
        zone, fold = node["x"]
        return moment.replace(tzinfo=ZoneInfo(zone) if zone else moment.tzinfo, fold=fold)
    if tag == "frozendict":
        raise TypeError("it has a frozendict, which needs Python 3.15")
    if tag == "unset":
        return msgspec.UNSET
    if tag == "sentinel":
        return _sentinel(node["c"][0], content, scope)
    if tag == "scalar":
        cls = _find(node["c"], scope, lambda cls: base_of(cls) is type(content))
        return type(content).__new__(cls, content)
    accepted: dict[str, Callable[[Any], bool]] = {
        "enum": lambda cls: issubclass(cls, Enum),
        "secret": lambda cls: hasattr(cls, "get_secret_value"),
        "text": is_value_type,
    }
    return _find(node["c"], scope, accepted[tag])(read(content, scope))


def _sentinel(module: str, name: str, scope: Scope) -> Any:
    """Return the annotated sentinel of a name, even if it has moved, or else a loaded one."""
    annotated = [x for x in scope if isinstance(x, SentinelClass) and x.__name__ == name]
    if annotated:
        return max(annotated, key=lambda cls: cls.__module__ == module).sentinel
    if is_sentinel(loaded := _loaded(module, name)):
        return loaded
    remedy = f"name it in the annotation, or assign it to the variable {name} of that module"
    raise TypeError(f"the sentinel {module}.{name} is not known: {remedy}")


def _read_container(node: dict[str, Any], scope: Scope, inner: Callable[[Any], Any]) -> Any:
    base, content = _CONTAINERS[node["t"]], node["v"]
    cls = _find(node["c"], scope, lambda cls: issubclass(cls, base)) if "c" in node else base
    if issubclass(base, DICTS):
        pairs = content.items() if isinstance(content, dict) else content
        items: Any = [(hashable(inner(key)), inner(item)) for key, item in pairs]
    else:
        items = [*map(inner, content)]
    if base in (set, frozenset):
        items = map(hashable, items)
    if base in (tuple, frozenset, *FROZEN_DICTS):
        return cls(*items) if hasattr(cls, "_fields") else base.__new__(cls, items)
    value = base.__new__(cls)
    if not issubclass(base, dict):
        base.__init__(value, items, *([node["x"]] if base is deque else []))
        return value
    for key, item in items:
        base.__setitem__(value, key, item)
    if isinstance(factory := node.get("x"), str):
        value.default_factory = _FACTORIES[factory]
    elif factory:
        value.default_factory = functools.partial(copy.deepcopy, inner(factory[0]))
    return value


def _read_record(node: dict[str, Any], scope: Scope) -> Any:
    cls = _record_class(node, scope)
    record = records.create(cls, _read_fields(node, cls, scope))
    extras = {name: read(item, scope) for name, item in node.get("x", {}).items()}
    if extras.get(records.EXTRA):
        for field in (records.fields(cls) or {}).values():
            extras[records.EXTRA].pop(field.key, None)
    private = cls.__private_attributes__.keys() if records.is_model(cls) else set()
    hooked = node.get("h") or private - extras.keys() - records.attributes(record).keys()
    if (hooked and issubclass(cls, scope)) or isinstance(record, msgspec.Struct):
        if not isinstance(record, msgspec.Struct):
            records.run_post_init(record)
        for name, value in _read_fields(node, cls, scope).items():
            if not same(value, getattr(record, name)):
                records.assign(record, name, value)
    for name, value in extras.items():
        if name == records.EXTRA or not name.startswith("__"):
            records.assign(record, name, value)
    if "s" in node and records.is_model(cls):
        records.assign(record, "__pydantic_fields_set__", set(node["s"]) & _settable(record))
    return record


def _read_fields(node: dict[str, Any], cls: type, scope: Scope) -> dict[str, Any]:
    values, content = {}, node["v"]
    # A model that allows extras has kept the fields that its writer did not declare among them.
    extras = (node.get("x", {}).get(records.EXTRA) or {"v": {}})["v"]
    for name, field in (records.fields(cls) or {}).items():
        inner = scope_of(field.spelled, scope)
        if field.key in node.get("p", ()) and field.key in content:
            values[name] = SAVED.field(cls, read(content[field.key], inner), field.hint)
        elif name in content:
            values[name] = read(content[name], inner)
        elif field.key in extras:
            values[name] = SAVED.field(cls, read(extras[field.key], inner), field.hint)
    return values


def _record_class(node: dict[str, Any], scope: Scope) -> Any:
    if "g" in node:
        with contextlib.suppress(UnknownClassError):
            if isinstance(cls := _annotation(node["g"]), type) and records.is_model(cls):
                return cls
    module, name, was_only = node["c"]
    try:
        return _find(node["c"], scope, lambda cls: records.fields(cls) is not None)
    except UnknownClassError:
        if not _HAS_VARIABLE.search(name):
            raise
        # pydantic's `Page[T]` exists only while an annotation is spelled with it.
        return _find([module, name.partition("[")[0], was_only], scope, records.is_model)


def _described(hint: Any) -> Any:
    """Return an annotation as module, name and arguments; a union has no module."""
    origin, args = generic_parts(hint)
    if origin is None or origin is type(None):
        return None
    if origin in (Union, UnionType):
        return ["", "|" if origin is UnionType else "Union", *map(_described, args)]
    if not isinstance(origin, type):
        raise TypeError(f"{hint} is not a class")
    return [origin.__module__, origin.__qualname__, *map(_described, args)]


def _annotation(described: Any) -> Any:
    if described is None:
        return None
    module, name, *inner = described
    args = tuple(map(_annotation, inner))
    if name == "|":
        return functools.reduce(operator.or_, args)
    origin: Any = _find([module, name, False], (), bool) if module else Union
    return origin[args] if args else origin


def _settable(model: Any) -> set[str]:
    return {*type(model).model_fields, *(model.model_extra or ())}


def _name(cls: type, scope: Scope) -> list[Any]:
    return [cls.__module__, cls.__qualname__, scope == (cls,)]


def _find(name: list[Any], scope: Scope, accepts: Callable[[Any], bool]) -> Any:
    """Return the named class: an annotated one or its subclass, even if moved, or a loaded one."""
    module, qualname, was_only = name
    if (lookup := COPIED_CLASS.get()) and (copied := lookup(module, qualname)) and accepts(copied):
        return copied
    loaded = _loaded(module, qualname)
    if loaded in scope and loaded.__module__ == module and accepts(loaded):  # fast path
        return loaded
    related = [cls for base in scope for cls in (base, *descendants(base))]
    named = [cls for cls in related if cls.__qualname__ == qualname and accepts(cls)]
    if not named and was_only and len(scope) == 1 and accepts(scope[0]):
        return scope[0]  # the annotated class was renamed
    if isinstance(loaded, type) and accepts(loaded):
        named.append(loaded)
    if not named:
        raise UnknownClassError(module, qualname)
    modules = [cls.__module__ for cls in named]
    if module in modules:
        return named[modules.index(module)]
    if len({*modules}) == 1 or (was_only and scope == (named[0],)):
        return named[0]
    if loaded in named:
        return loaded  # the former module still imports it
    raise UnknownClassError(module, qualname, sorted({*modules}))


def _loaded(module: str, qualname: str) -> Any:
    """Return what a module that the program imports has under a name, or None."""
    loaded: Any = sys.modules.get(module) or _STANDARD_MODULES.get(module)
    if loaded is None:
        complete_imports(module, qualname)
        loaded = sys.modules.get(module)
    for part in qualname.split("."):
        loaded = resolved(getattr(loaded, "__dict__", {}).get(part))
    return loaded


def descendants(cls: type) -> Iterator[type]:
    """Yield the subclasses of a class at every depth."""
    children: list[type] = type.__subclasses__(cls)
    # A decorator that adds slots creates the class again, and the first one stays listed.
    for child in {(x.__module__, x.__qualname__): x for x in children}.values():
        yield child
        yield from descendants(child)
