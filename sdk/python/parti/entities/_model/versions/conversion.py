"""Converts the objects of one version's classes to those of the next version.

An object whose class has no function is carried over to the class of the same name, attribute by
attribute. Nothing here looks at saved data, so nothing is guessed from it.
"""

import contextlib
import copy
import functools
import operator
import sys
from collections import defaultdict, deque
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from collections.abc import Set as AbstractSet
from enum import Enum, Flag
from typing import Any, Final, NamedTuple

from parti.entities._model.values import exact, records
from parti.entities._model.values.compare import CONTAINERS, DICTS, SCALARS
from parti.entities._model.values.hints import options
from parti.entities._model.values.scalars import as_builtin, base_of
from parti.entities._model.versions import building, shapes
from parti.entities._model.versions.building import Draft, Values
from parti.entities._model.versions.changes import Change, Comparison
from parti.entities._model.versions.described import Described, own_name
from parti.entities._model.versions.functions import CONVERT, Function
from parti.entities._model.versions.modules import likeness, nearest
from parti.entities._model.versions.shapes import Choice, Type, parsed

_NONE_UNSET: Final[AbstractSet[str]] = frozenset()


class Compared(NamedTuple):
    """How the values of an annotation differ from those of its predecessor."""

    is_changed: bool = False
    # Whether a class that the old values can hold has a `converts` function.
    has_function: bool = False
    is_convertible: bool = True


class _Route(NamedTuple):
    """What the conversions of all records of one class have in common."""

    names: Collection[str]
    is_model: bool
    target: Any
    fields: frozenset[str]  # those of the target
    function: Function | None
    draft: Callable[[Values], Draft] | None  # None without a function


class Conversion:
    """The conversion between two versions. Raises TypeError for a function that cannot apply."""

    def __init__(self, old: Described, new: Described, functions: Iterable[Function]) -> None:
        self.old, self.new = old, new
        self.older: Conversion | None = None  # the same conversion as release 0.8 saw it
        self._old_classes, self._new_classes = _by_name(old), _by_name(new)
        self._functions: dict[type, Function] = {}
        self._as_they_are = {*SCALARS}  # the classes met so far whose values `convert` returns
        self._routes: dict[type, _Route] = {}  # for the records met so far
        self._becomes: dict[str, Type] = {}
        self._comparison = Comparison(old.shape, new.shape, self._becomes)
        self._twin: Callable[[Any], Any] = functools.cache(self._find_twin)
        self.kept = functools.cache(self._find_kept)
        for function in functions:
            for option in options(function.source):
                self._register(option.cls, function)
        # The values of a TypedDict are plain dicts, so no function can be chosen by their class. If
        # a TypedDict changes, each class that holds it needs a function instead.
        dicts = {name for name, one in old.shape.items() if one.form == shapes.TYPED_DICT}
        while changed := dicts & {change.owner for change in self.unconverted()}:
            self._becomes.update(dict.fromkeys(changed, (Choice("dict"),)))
        self._changed = {change.owner for change in self._comparison.changes()} | {*self._becomes}

    def unconverted(self) -> Iterator[Change]:
        """Yield the changes that need a function, and whose class has none."""
        for change in self._comparison.changes():
            if change.needs_function and change.owner not in self._becomes:
                yield change
        for cls, name in self.old.names.items():
            if cls not in self._functions and issubclass(cls, tuple(self._functions)):
                yield Change(name, "", "has no function, but its base class has")

    def removed_fields(self, cls: type) -> set[str]:
        """Return the fields of an old record that no result of its function has."""
        if (function := self._functions.get(cls)) is None:
            return set()
        results = (building.field_names(x.cls) or () for x in options(function.result))
        return {*(records.fields(cls) or ())}.difference(*results)

    def affects(self, owner: str) -> bool:
        """Return whether a field or parameter of `owner` can hold a value that needs converting."""
        names = shapes.names_within([Choice(owner)], self.old.shape)
        return bool(names & self._changed or ("object" in names and self._functions))

    def differs(self, was: Sequence[Choice], now: Sequence[Choice]) -> bool:
        """Return whether an old and a new type differ at any depth, even by a safe change."""
        old, new = self.old.shape, self.new.shape
        names = shapes.names_within(was, old) | shapes.names_within(now, new)
        return was != now or any(old.get(name) != new.get(name) for name in names)

    def compare(self, old_hint: Any, new_hint: Any) -> Compared:
        """Compare two annotations, which must be part of the described versions."""
        was, now = self.old.type_of(old_hint), self.new.type_of(new_hint)
        held = shapes.names_within(was, self.old.shape)
        has_function = any(self.old.names[cls] in held for cls in self._functions)
        if not (has_function or self.differs(was, now)):
            return Compared()
        is_covered = held.isdisjoint(change.owner for change in self.unconverted())
        return Compared(True, has_function, is_covered and self._comparison.accepts(was, now))

    @contextlib.contextmanager
    def reading_old(self) -> Iterator[None]:
        """Within this block, resolve the class names in saved values to the old version's classes.

        Those classes now live in a copied module, under another name than they were saved with.
        """
        token = exact.COPIED_CLASS.set(self._saved_class)
        try:
            yield
        finally:
            exact.COPIED_CLASS.reset(token)

    def run(self, function: Any, /, *args: object, **kwargs: object) -> Any:
        """Call a function of the application; raise TypeError with its name if it fails."""
        token = CONVERT.set(self.convert)
        try:
            return function(*args, **kwargs)
        except Exception as error:
            trace = error.__traceback__ and error.__traceback__.tb_next
            where = f"{function.__name__}, line {trace.tb_lineno}" if trace else function.__name__
            raise TypeError(f"the function {where}: {type(error).__name__}: {error}") from error
        finally:
            CONVERT.reset(token)

    def convert(self, value: Any, *, copies: bool = True) -> Any:
        """Return a value in which each object of an old class is one of the new class.

        With `copies`, the result shares no container or record with the value.
        """
        cls = type(value)
        if cls in self._as_they_are:
            return value
        if cls is list and self._as_they_are.issuperset(map(type, value)):
            return [*value] if copies else value
        if route := self._routes.get(cls):
            return self._record(value, route, copies=copies)
        return self._other(value, copies=copies)

    def _other(self, value: Any, *, copies: bool) -> Any:
        cls = type(value)
        if cls is dict and SCALARS.issuperset(map(type, value)):  # such as a record's fields
            new = {**value}
            return new if self._convert_values(new, copies=copies) or copies else value
        function = self._functions.get(cls)
        if function and not function.fills:
            return self.convert(self.run(function.call, value), copies=False)
        target = function.result if function else self._twin(cls)
        if isinstance(value, Enum):
            return value if target is cls else _same_member(value, target)
        if (names := building.field_names(cls)) is not None:
            route = self._routes[cls] = self._route(cls, names, target)
            return self._record(value, route, copies=copies)
        if isinstance(value, CONTAINERS):
            return self._container(value, target, copies=copies)
        if target is not cls:
            return base_of(cls).__new__(target, as_builtin(value))
        self._as_they_are.add(cls)
        return value

    def _convert_values(self, values: dict[Any, Any], *, copies: bool) -> bool:
        """Convert the values of a dict in place, and return whether any is another object now."""
        known, has_changed = self._as_they_are, False
        for key, item in values.items():
            if type(item) not in known and (new := self.convert(item, copies=copies)) is not item:
                values[key], has_changed = new, True
        return has_changed

    def drafts(
        self,
        title: str,
        fields: Collection[str],
        names: tuple[str, str],
        default: Callable[[str], Any],
    ) -> Callable[[Values], Draft]:
        """Return what creates the argument `new` of a function, with the old values that still fit.

        `fields` are the old ones. `names` has the class's name in the old shape and in the new one.
        """
        kept = [x for x in self.kept(*names) if x in fields]

        def default_if_new(name: str) -> Any:
            return records.MISSING if name in fields else default(name)

        def draft(old: Values) -> Draft:
            self._convert_values(values := {x: old[x] for x in kept}, copies=True)
            return Draft(title, values, default_if_new)

        return draft

    def fill(self, function: Function, old: Any, new: Draft) -> None:
        """Let a function assign to `new`. It may assign old objects, which are then converted."""
        if self.run(function.call, old, new) not in (None, new):
            text = "assign to `new`, or remove that parameter"
            raise TypeError(f"{function.call.__name__} takes `new` and returns an object: {text}")
        self._convert_values(vars(new), copies=False)

    def _route(self, cls: type, names: Collection[str], target: Any) -> _Route:
        draft = None
        if function := self._functions.get(cls):
            pair = self.old.names[cls], self.new.names[target]
            draft = self.drafts(
                pair[1], names, pair, functools.partial(building.default_of, target)
            )
        fields = building.field_set(target)
        return _Route(names, records.is_model(cls), target, fields, function, draft)

    def _record(self, old: Any, route: _Route, *, copies: bool) -> Any:
        names, is_model, target, fields, function, draft = route
        has_only_fields = building.has_only_fields(old)
        given = {**vars(old)} if has_only_fields else {name: getattr(old, name) for name in names}
        unset, declared, gained = _NONE_UNSET, {}, {}
        if is_model:
            unset = given.keys() - old.model_fields_set
            declared = building.declared_extras(old, target)
            gained = {name: self.convert(old.model_extra[key]) for key, name in declared.items()}
        if function and draft:
            values = vars(new := draft(given))
            values.update(gained)
            before = {name: values.get(name) for name in unset}
            self.fill(function, old, new)
            unset = unset and {name for name in unset if values.get(name) is before[name]}
        else:
            values = {**given}
            if not (self._convert_values(values, copies=copies) or copies) and target is type(old):
                return old
            values.update(gained)
        private = {}
        if not (fields.issuperset(values) and values.keys() >= given.keys()):
            private = {x: values.pop(x) for x in [*values] if x.startswith("_") and x not in fields}
            check_assigned(target.__name__, values, given, fields)
        record = building.built(target, values)
        more = {} if has_only_fields else building.saved_attributes(old, given)
        if more or private:
            for name, value in (self.convert(more) | private).items():
                records.assign(record, name, value)
        if records.is_model(target):
            _finish_model(record, values, declared, unset)
        return record

    def _container(self, old: Any, target: Any, *, copies: bool) -> Any:
        parts = [*old, *old.values()] if isinstance(old, DICTS) else [*old]
        known = self._as_they_are
        items = [x if type(x) in known else self.convert(x, copies=copies) for x in parts]
        if not copies and target is type(old) and all(map(operator.is_, items, parts)):
            return old
        if isinstance(old, deque):
            return target(items, old.maxlen)
        if not isinstance(old, DICTS):
            return target(items)
        pairs = zip(items, items[len(old) :], strict=False)
        if isinstance(old, dict):
            new = target.__new__(target)
            for key, item in pairs:
                new[key] = item
        else:
            new = target(pairs)
        if len(new) < len(old):
            raise TypeError("two keys of a dict are equal after their conversion")
        if isinstance(old, defaultdict):
            new.default_factory = factory = old.default_factory
            # A factory that is not a class is taken to return a constant, which is converted.
            if factory is not None and not isinstance(factory, type):
                new.default_factory = functools.partial(copy.deepcopy, self.convert(factory()))
        return new

    def _register(self, cls: type, function: Function) -> None:
        title = f"{function.call.__name__} takes {cls.__module__}.{cls.__qualname__}"
        if cls not in self.old.names or cls in self.new.names:
            text = "take a class from the copied module, or the class that holds this value"
            raise TypeError(f"{title}, which is no class of the previous version alone: {text}")
        if cls in self._functions:
            raise TypeError(f"{title}, as {self._functions[cls].call.__name__} does")
        result = function.result
        if function.fills:
            targets = [option.cls for option in options(result)]
            is_union = len(targets) > 1
            target = self._twin(cls) if is_union else targets[0]
            if target not in targets or None in map(building.field_names, (cls, target)):
                raise TypeError(f"{title}, and must return the new value instead of filling it")
            if (
                len(options(function.source)) > len(targets)
                and cls.__name__ != target.__name__
                and self.old.names[cls] in self.new.classes
            ):
                text = "name it in the annotation of `new`, or return the object"
                raise TypeError(f"{title}, which would become a {target.__name__}: {text}")
            function, result = function._replace(result=target), target
        self._functions[cls] = function
        self._becomes[self.old.names[cls]] = self.new.type_of(result)

    def _find_kept(self, old: str, new: str) -> list[str]:
        was, now = self.old.shape[old].members, self.new.shape[new].members
        accepts = self._comparison.accepts
        kept = [x for x in was if x in now and accepts(parsed(was[x].type), parsed(now[x].type))]
        if self.older and old in self.older.old.shape and new in self.older.new.shape:
            # A function that was written for release 0.8 does not assign what that release kept.
            kept += (x for x in self.older.kept(old, new) if x not in kept)
        return kept

    def _find_twin(self, cls: Any) -> Any:
        """Return the new class of the same name, or the class itself if it is not an old one."""
        if cls in self.new.names or cls not in self._old_classes.get(own_name(cls), ()):
            return cls
        twin = self.new.classes.get(self.old.names.get(cls, ""))
        twin = twin or nearest(cls.__module__, self._new_classes.get(own_name(cls), ()))
        if twin is None and self.new.modules.is_other_version(cls.__module__):
            raise TypeError(f"the class {cls.__name__} is gone, and no function converts it")
        return twin or cls

    def _saved_class(self, module: str, qualname: str) -> type | None:
        """Return the old class that was saved under a name, unless it is a library's."""
        found = nearest(module, self._old_classes.get(qualname.rpartition("<locals>.")[2], ()))
        is_replaced = module == "__main__" or self.old.modules.is_other_version(module)
        is_own = is_replaced or module not in sys.modules
        return found if found and (is_own or likeness(module, found.__module__)) else None


def check_assigned(title: str, new: Values, old: Collection[str], fields: Collection[str]) -> None:
    """Raise TypeError if a conversion has set an unknown field, or has left out a changed one."""
    if extra := new.keys() - fields:
        raise TypeError(f"a conversion has a value for {title}.{min(extra)}, which is no field")
    if absent := [name for name in old if name in fields and name not in new]:
        raise TypeError(f"the type of {title}.{absent[0]} has changed: let its function assign it")


def _finish_model(
    model: Any, values: Values, declared: Collection[str], unset: AbstractSet[str]
) -> None:
    """Remove the extras that have become fields, and mark the fields that were set."""
    if declared:
        rest = {key: x for key, x in (model.model_extra or {}).items() if key not in declared}
        is_open = rest or model.model_config.get("extra") == "allow"
        records.assign(model, records.EXTRA, rest if is_open else None)
    records.assign(model, "__pydantic_fields_set__", {*values, *(model.model_extra or ())} - unset)


def _by_name(version: Described) -> dict[str, set[type]]:
    """Return the classes of a version, also those that only a field of the type `Any` can hold."""
    found: dict[str, set[type]] = {}
    for cls in version.names:
        found.setdefault(own_name(cls), set()).add(cls)
    annotated = {*found}
    for cls in version.modules.classes():
        if own_name(cls) not in annotated:
            found.setdefault(own_name(cls), set()).add(cls)
    return found


def _same_member(member: Any, target: Any) -> Any:
    if isinstance(member, Flag):
        return functools.reduce(operator.or_, (target[one.name] for one in member), target(0))
    return target[member.name]
