"""Reads the states, entries, arguments and answers of a kind's previous version, and converts them.

The previous version's own classes decode the data, and must read all of it. If the data is older
still, that version converts it first, so versions form a chain.
"""

import contextlib
import functools
from collections.abc import Callable, Collection, Iterable
from typing import Any, Protocol

import msgspec

from parti.entities._model import saved_fields
from parti.entities._model.answers import Answer
from parti.entities._model.log_field import LogField
from parti.entities._model.logs import Entry
from parti.entities._model.methods import Arguments, Method
from parti.entities._model.state import StateCodec, Values
from parti.entities._model.values import records
from parti.entities._model.values.annotations import FAILURES, as_release_0_8
from parti.entities._model.values.codec import Codec, Forms
from parti.entities._model.values.conform import Conformer
from parti.entities._model.values.hints import options
from parti.entities._model.values.owners import Owners
from parti.entities._model.values.plain import pack, unpack
from parti.entities._model.versions.conversion import Conversion, check_assigned
from parti.entities._model.versions.described import Described, own_name
from parti.entities._model.versions.functions import Function, Inspected, inspect_old
from parti.entities._model.versions.modules import Modules
from parti.entities._model.versions.results import Results, Returned
from parti.entities._model.versions.shapes import STATE, Choice
from parti.entities._model.wire import Call, Plan


class Version(Protocol):
    """The part of `Kind` that `Step` needs."""

    cls: Any
    name: str
    version: int
    fields: dict[str, Any]
    logs: tuple[str, ...]
    separate: tuple[str, ...]  # its logs and maps
    methods: dict[str, Method]
    state: StateCodec
    modules: Modules
    step: Step | None

    def described(self, more: Iterable[Any] = ()) -> Described: ...
    def entries_of(self, name: str) -> LogField: ...
    def restored(self, version: int, data: bytes, key: str = "") -> tuple[bytes, bytes]: ...


class Step:
    """The conversion from a kind's previous version to this one.

    Creating it raises TypeError if a change needs a `converts` function and has none.
    """

    def __init__(self, old: Version, new: Version, functions: Iterable[tuple[str, Any]]) -> None:
        if old.name != new.name or old.version >= new.version:
            text = f"not version {old.version} of {old.name}: raise `version`, and keep the name"
            raise TypeError(f"`previous` must be below version {new.version} of {new.name}, {text}")
        for hook in ("upgrade", "upgrade_entry"):
            if getattr(new.cls, hook).__qualname__ != f"Entity.{hook}":
                text = "leave it in the oldest class, and use `parti.converts` here"
                raise TypeError(f"{new.name} has `previous`, so its `{hook}` never runs: {text}")
        self._old, self._new = old, new
        # Gets a place, a field that `old` lacks, and its value. Only a database's record can tell.
        self.has_default: Callable[[str, Any, Any], bool] = lambda _place, _key, _value: False
        # The `converts` functions that were registered for a log or a method, by its name.
        self._by_name: dict[str, Any] = {}
        self._of_state: Function | None = None
        self._of_classes: list[Function] = []
        for name, function in functions:
            self._register(name, function)
        # Callers and saved reminders of release 0.8 have the numbers that its conversion gave.
        self._older = self._older_conversion()
        self.incomplete: list[str] = []  # the missing functions, if release 0.8 did not miss them
        try:
            self.conversion = self._complete(self._conversion((), ()))
            self.conversion.older = self._older
        except TypeError as error:
            if self._older is None:
                raise
            self.conversion, self.incomplete = self._older, [str(error)]
        self.check_moved(new.logs, "list", "log")
        self.check_moved({*new.separate} - {*new.logs}, "dict", "map")
        self.earlier: list[str] = [old.modules.own, *(old.step.earlier if old.step else ())]
        self.results: Results = Results(
            new.version,
            {
                x: (_returned(old.methods[x]), _returned(y))
                for x, y in new.methods.items()
                if x in old.methods
            },
            self._is_old_class,
            self._conversion,
            old.step.results if old.step else None,
        )
        for method in new.methods.values():
            method.read_older = functools.partial(self._arguments, method)
            method.since, result = self._since(method.name), self.results.of(method.name)
            method.set_marks(self._plans_need(method), result.unconverted_since)
            if method.since < new.version and self.conversion.affects(f"{method.name}()"):
                text = f"needs a `parti.converts` function for its version {old.version}"
                why = "its arguments have changed behind an annotation that parti 0.8 did not read"
                remedy = "a function that returns them as they are is enough"
                self.incomplete += [f"{method.title} {text}, because {why}; {remedy}"]

    def check_moved(self, names: Collection[str], was: str, now: str) -> None:
        """Raise TypeError if a field has become a log or a map, and a function converts the fields.

        That function would not get the field's items, so it could compute wrong values.
        """
        moved = {*self._old.fields, *self._new.fields} & {*names}
        if moved and self._of_state:
            raise TypeError(
                f"the {was} {self._new.name}.{min(moved)} has become a {now}, so the function "
                f"{self._of_state.call.__name__} would not get its items: keep the {was}, and let "
                f"a turn move them to a {now} with another name"
            )
        if self._old.step:
            self._old.step.check_moved(names, was, now)

    def state(self, version: int, data: bytes, key: str) -> bytes:
        """Return this version's state for one that an earlier version has saved."""
        self._check_covered(version)
        old, new = self._old, self._new
        with self.conversion.reading_old():
            state, unknown = old.restored(version, data, key)
            given = old.state.decode(state)
        if unknown:
            for name, forms in saved_fields.split(unknown).items():
                if name in given:
                    self._check_read(old.state.codecs[name], forms, given[name])
                    is_unset = self._is_unset(old.state.codecs[name], forms, given[name])
                else:
                    is_unset = not forms.exact and self.has_default("", name, unpack(forms.plain))
                if not is_unset:
                    raise self._unread(f"data in {old.name}.{name}")
        for name in new.separate:
            if given.pop(name, None):
                what = "log" if name in new.logs else "map"
                text = f"would come from a default or from `upgrade`: give the {what} another name"
                raise TypeError(f"the items of the {what} {new.name}.{name} {text}")
        inspect_old(self.conversion, Inspected(new, given))
        defaults = new.state.defaults()
        default = {**defaults, "key": key}.get
        draft = self.conversion.drafts(
            new.name, given, (STATE, STATE), lambda name: default(name, records.MISSING)
        )(given)
        if self._of_state:
            self.conversion.fill(self._of_state, _detached(old.cls, key, given), draft)
            vars(draft).pop("key", None)
        check_assigned(new.name, vars(draft), given, new.fields)
        values = defaults | vars(draft)
        if not (is_ordinary := new.state.is_ordinary(values)):
            values = {x: _checked(new.state.codecs[x], y) for x, y in values.items()}
        return new.state.encode(values, loaded=True, is_ordinary=is_ordinary)

    def entry(self, field: LogField, entry: Entry) -> Any:
        """Return the converted value of an entry that an earlier version has saved.

        The entry may also be an item of the field that its log or map has replaced.
        """
        self._check_covered(entry.version)
        old, saved = self._old.entries_of(field.name), saved_fields.SavedFields(entry.data)
        with self.conversion.reading_old():
            value = old.decode(entry)
        if entry.version == self._old.version and not saved.is_json:
            self._check_read(old.value_codec, saved.forms[field.name], value)
        inspect_old(self.conversion, value)
        if field.name in self._by_name:
            value = self.conversion.run(self._by_name[field.name], value)
        value = self.conversion.convert(value, copies=False)
        return _checked(field.value_codec, value, within_models=True)

    def result(self, method: Method, answer: Answer) -> Any:
        """Return the result or chunk in the answer of an earlier version."""
        result, old = self.results.of(method.name), self._old.methods.get(method.name)
        if answer.version < result.unconverted_since:
            raise TypeError(f"no function covers its change in version {result.unconverted_since}")
        if old is None or answer.version >= result.read_since:
            return method.result.receive(answer.ok, answer.exact, answer.members, msgpack=True)
        conversion, step = self.results.conversion or self.conversion, self._old.step
        # If the previous version still returns the classes of an even older one, the saved class
        # names must not be read as the previous version's own.
        was_kept = step is not None and step.results.of(method.name).is_kept
        with contextlib.nullcontext() if was_kept else conversion.reading_old():
            if step is not None and answer.version < old.version:
                value = step.result(old, answer)
            else:
                value = old.result.receive(answer.ok, answer.exact, answer.members, msgpack=True)
                self._check_read(old.result, Forms(bytes(answer.ok)), value)
        if result.is_kept:
            return value
        return _checked(method.result, conversion.convert(value), within_models=True)

    def error_values(self, answer: Answer) -> Any:
        """Return the arguments and attributes of an error that an earlier version has raised."""
        conversion, step = self.results.conversion or self.conversion, self._old.step
        with conversion.reading_old():
            is_older = step is not None and answer.version < self._old.version
            values = step.error_values(answer) if step and is_older else answer.error_values()
        return conversion.convert(values)

    def converted_classes(self) -> list[type]:
        """Return the classes of the previous version that have a function."""
        return [option.cls for one in self._of_classes for option in options(one.source)]

    def functions(self) -> list[str]:
        """Return the name of everything that has a `converts` function.

        That can be a class, the kind's own fields, a log, a map or a method.
        """
        kind = self._new.name
        classes = (self.conversion.old.names[cls] for cls in self.converted_classes())
        own = [f"the fields of {kind}"] if self._of_state else []
        return sorted([*classes, *own, *(f"{kind}.{name}" for name in self._by_name)])

    def _conversion(self, old_hints: Iterable[Any], new_hints: Iterable[Any]) -> Conversion:
        """Return the conversion of everything that the two versions save.

        It also covers the classes in `old_hints` and `new_hints`, such as those of results.
        """
        return Conversion(
            self._old.described([*(x.source for x in self._of_classes), *old_hints]),
            self._new.described([*(x.result for x in self._of_classes), *new_hints]),
            self._of_classes,
        )

    def _older_conversion(self) -> Conversion | None:
        """Return the conversion with which release 0.8 has started, if it could."""
        with as_release_0_8(), contextlib.suppress(*FAILURES):
            return self._complete(self._conversion((), ()))
        return None

    def _numbering(self, method: str) -> Conversion:
        """Return the conversion that decides whether a method's arguments count as changed."""
        is_known = self._older and f"{method}()" in self._older.old.shape
        return self._older if self._older and is_known else self.conversion

    def _is_old_class(self, cls: type) -> bool:
        is_copied = self._new.modules.is_copy(cls.__module__, self.earlier)
        return is_copied or cls in self.converted_classes()

    def _arguments(self, method: Method, call: Call | Plan) -> Arguments:
        """Return the arguments of a call, tell or reminder that an earlier version has made."""
        if (old := self._old.methods.get(method.name)) is None:
            text = f"version {self._old.version} has removed that method"
            raise TypeError(f"the call is for an earlier {method.title}, and {text}")
        with self.conversion.reading_old():
            args, kwargs = old.read(call, msgpack=True, may_drop=True)  # checked below
        if not old.is_older(call):
            for (codec, forms), value in zip(
                old.forms_in(call), [*args, *kwargs.values()], strict=True
            ):
                self._check_read(codec, forms, value)
        inspect_old(self.conversion, [args, kwargs])
        args, kwargs = old.with_defaults(args, kwargs)
        if function := self._by_name.get(method.name):
            result = self.conversion.run(function, *args, **kwargs)
            if type(result) not in (tuple, dict):
                text = f"the arguments of {method.title} as a tuple or a dict"
                raise TypeError(f"{function.__name__} must return {text}, not {result!r:.80}")
            args, kwargs = ([], result) if isinstance(result, dict) else ([*result], {})

        def checked(name: int | str, value: Any) -> Any:
            codec, value = method.codec(name), self.conversion.convert(value)
            is_made = function or (codec.has_records and value is not None)
            return _checked(codec, value, within_models=True) if is_made else value

        named = {name: checked(name, value) for name, value in kwargs.items()}
        return method.with_defaults([checked(*pair) for pair in enumerate(args)], named)

    def _register(self, name: str, function: Any) -> None:
        old, new = self._old, self._new
        if name:
            has_entries = name in new.separate and name in (*old.separate, *old.fields)
            if not (has_entries or (name in old.methods and name in new.methods)):
                text = f"which is no log, map or method of both versions of {new.name}"
                raise TypeError(f"{function.__name__} converts {name!r}, {text}")
            if self._by_name.setdefault(name, function) is not function:
                raise TypeError(f"two functions convert {new.name}.{name}")
        elif options((found := Function.of(function)).source)[0].cls is not old.cls:
            self._of_classes.append(found)
        elif self._of_state or not found.fills:
            text = f"the only function for the fields of {new.name}, and take `old` and `new`"
            raise TypeError(f"{function.__name__} must be {text}")
        else:
            self._of_state = found

    def _complete(self, conversion: Conversion) -> Conversion:
        """Return a conversion; raise TypeError if it lacks a function."""
        missing = []
        for change in conversion.unconverted():
            if change.owner != STATE:
                is_covered = change.owner.removesuffix("()") in self._by_name
            elif change.member in self._new.separate:
                is_covered = change.member in self._by_name
            else:
                is_covered = self._of_state is not None
            if not is_covered:
                missing.append(change.describe(self._new.name))
        if missing:
            text = f"needs `parti.converts` functions for its version {self._old.version}"
            old, new = conversion.old, conversion.new
            converted = {*map(own_name, self.converted_classes())}
            twins = (name for cls, name in old.names.items() if own_name(cls) in converted)
            cause = max((old.live_import(name, new) for name in twins), default="")
            raise TypeError(f"{self._new.name} {text}: {'; '.join(missing)}{cause}")
        return conversion

    def had_method(self, name: str) -> bool:
        """Return whether any earlier version has a method of this name."""
        step = self._old.step
        return name in self._old.methods or (step is not None and step.had_method(name))

    def _since(self, name: str) -> int:
        """Return the last version that has changed a method's arguments, or 0."""
        if name not in self._old.methods:
            return self._new.version if self.had_method(name) else 0
        is_changed = name in self._by_name or self._numbering(name).affects(f"{name}()")
        return self._new.version if is_changed else self._old.methods[name].since

    def _plans_need(self, method: Method) -> int:
        """Return the lowest version that may run a tell or reminder of this method.

        That is the last version that has added the method or changed its arguments in any way.
        """
        old, owner = self._old.methods.get(method.name), [Choice(f"{method.name}()")]
        if old is None or self.conversion.differs(owner, owner):
            return self._new.version
        return max(method.since, old.plans_need)

    def _check_covered(self, version: int) -> None:
        if version > self._old.version:
            text = f"and `previous` is version {self._old.version}: keep a class for each version"
            raise TypeError(f"this {self._new.name} was saved as version {version}, {text}")

    def _check_read(self, codec: Codec, saved: Forms, value: Any) -> None:
        paths = codec.unread(saved.plain, pack(value))
        if paths and not self._is_unset(codec, saved, value):
            raise self._unread(f"`{paths[0].rpartition('.')[2]:.80}` in {codec.title}")

    def _is_unset(self, codec: Codec, saved: Forms, value: Any) -> bool:
        """Return whether all that a value lacks of its saved form are fields at their defaults."""
        owners = Owners()
        owners.add(value)
        return owners.note(codec, value, saved, pack(value)) and owners.are_unset(
            lambda cls, key, item: self.has_default(f"({cls.__name__})", key, item)
        )

    def _unread(self, what: str) -> TypeError:
        return TypeError(
            f"version {self._old.version} has saved {what}, which {self._old.cls.__module__} does "
            "not declare and a conversion would lose: declare it there, with a default"
        )


def _returned(method: Method) -> Returned:
    return Returned(method.result.hint, method.streams)


def _detached(cls: Any, key: str, fields: Values) -> Any:
    """Return an entity with its key and its fields, which belongs to no worker."""
    entity = object.__new__(cls)
    object.__setattr__(entity, "_parti_key", key)
    object.__setattr__(entity, "_parti_writable", True)
    vars(entity).update(fields)
    return entity


def _checked(codec: Codec, value: Any, *, within_models: bool = False) -> Any:
    """Return a converted value in its annotated type; raise TypeError if it does not fit.

    With `within_models`, the value is also encoded, because only that checks its models' fields.
    """
    try:
        if not (codec.is_ordinary and codec.is_ordinary((value,))):
            value = codec.conformed(value, Conformer(keep_classes=True))
        if within_models and codec.has_records:
            codec.forms(value, accepted=None)
    except msgspec.ValidationError as error:
        raise TypeError(
            f"after its conversion, {codec.title} is not as annotated: {error}"
        ) from None
    return value
