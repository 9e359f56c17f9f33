"""Derives the shape of a kind from its annotations."""

import dataclasses
import inspect
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from datetime import timedelta
from decimal import Decimal
from enum import Enum
from typing import Any, Final, Literal, NamedTuple, NotRequired, Required, get_args, get_origin

import msgspec

from parti.entities._model.values import records
from parti.entities._model.values.annotations import AS_0_8, of_extra_items
from parti.entities._model.values.compare import CONTAINERS, FROZEN_DICTS, SCALARS
from parti.entities._model.values.exact import descendants
from parti.entities._model.values.hints import Option, bare, keys_marked, members, options
from parti.entities._model.values.scalars import base_of
from parti.entities._model.values.sentinels import SentinelClass
from parti.entities._model.versions import shapes
from parti.entities._model.versions.modules import Modules, ending, likeness
from parti.entities._model.versions.shapes import Choice, Definition, Member, Shape, Type

REQUIRED: Final = inspect.Parameter.empty
# A shape only names the classes of these libraries, and does not describe their fields.
_LIBRARIES: Final = ("builtins", "collections", "msgspec", "pydantic")
_AS_TOKEN: Final = str.maketrans("[],|", "<>;/", " ")  # for the name of a generic model
_CONSTANTS: Final = (*SCALARS, Decimal, timedelta)


class Declaration(NamedTuple):
    """A field or a parameter as the application has written it."""

    hint: Any
    default: Any = REQUIRED
    saved_as: str = ""


Declarations = Mapping[str, Declaration]


class Described:
    """The shape of one version, together with the classes that it describes.

    `owners` has the fields of the state and the parameters of each method. `more` has further
    annotations whose classes the shape must include.
    """

    def __init__(
        self, owners: Mapping[str, Declarations], modules: Modules, more: Iterable[Any] = ()
    ) -> None:
        self.modules = modules
        self._declared: dict[type, Declarations] = {}
        self.names: dict[type, str] = {}
        # A class's name depends on the other classes, so the first pass only finds them.
        for hint in (*(x.hint for declared in owners.values() for x in declared.values()), *more):
            self.type_of(hint)
        self.names = _unique_names(self._declared, modules)
        self.classes = {name: cls for cls, name in self.names.items()}
        self.shape: Shape = {
            name: Definition("entity" if name == shapes.STATE else shapes.METHOD, self._members(x))
            for name, x in owners.items()
        }
        for name, cls in sorted(self.classes.items()):
            self.shape[name] = self._definition(cls)

    def type_of(self, hint: Any, outer: tuple[Any, ...] = (), *, by_value: bool = False) -> Type:
        """Describe an annotation. `by_value` describes enums as their values."""
        # A hint that occurs within itself is a recursive type alias.
        if hint is Ellipsis or any(hint is one for one in outer):
            return (Choice("..."),)
        found: list[Choice] = []
        for option in options(hint):
            if values := _literal_values(option, by_value=by_value):
                if not by_value:
                    self._add(type(values[0]))
                found += (_literal(x, by_value=by_value) for x in values)
                continue
            # Recorded files describe a sentinel as they do `Any`.
            cls = object if isinstance(option.cls, SentinelClass) else option.cls
            if cls is dict:  # which may be a TypedDict
                cls = get_origin(bare(option.hint)) or bare(option.hint)
            self._add(cls)
            args = (self.type_of(x, (*outer, hint), by_value=by_value) for x in option.args)
            found.append(Choice(self.names.get(cls) or _outer_name(cls), tuple(args)))
        return tuple(found)

    def live_import(self, name: str, later: Described) -> str:
        """Return a cause to append to an error, if a later version uses the same class `name`.

        That happens when a copied module still imports the class from the current code. Otherwise
        the result is empty.
        """
        cls = self.classes.get(name)
        if cls is None or cls not in later.names or cls.__module__ == self.modules.own:
            return ""
        if self.modules.is_library(cls.__module__):
            return ""
        return f", because {_live_import(self.modules.own, cls)}"

    def _add(self, cls: Any) -> None:
        if cls in self._declared or not _form(cls):
            return
        self._declared[cls] = declarations_of(cls)
        for declaration in self._declared[cls].values():
            self.type_of(declaration.hint, by_value=_holds_enum_values(cls))
        if records.fields(cls) is None:
            return
        for child in descendants(cls):
            # pydantic creates a subclass such as `Page[Row]` whenever any code writes it.
            if "[" not in child.__name__ and not self.modules.is_other_version(child.__module__):
                self._add(child)

    def _members(self, declared: Declarations, *, by_value: bool = False) -> dict[str, Member]:
        return {
            name: Member(shapes.text_of(self.type_of(hint, by_value=by_value)), _constant(x), key)
            for name, (hint, x, key) in declared.items()
        }

    def _definition(self, cls: Any) -> Definition:
        found = self._members(self._declared[cls], by_value=_holds_enum_values(cls))
        if issubclass(cls, Enum):
            for name, one in cls.__members__.items():
                found[name] = Member("", shapes.COMPUTED, _constant(one.value))
        config = getattr(cls, "__struct_config__", None)
        if config and config.tag is not None:
            found[config.tag_field] = Member(f"{shapes.LITERAL}[{config.tag!r}]")
        bases = sorted(self.names[base] for base in cls.__mro__[1:] if base in self.names)
        return Definition(_form(cls), found, tuple(bases))


def own_name(cls: type) -> str:
    """Return the name of a class in a shape, unless another class has it too."""
    name = "None" if cls is type(None) else cls.__qualname__.rpartition("<locals>.")[2]
    return name.translate(_AS_TOKEN)


def _outer_name(cls: type) -> str:
    """Return the name of a class that a shape does not define.

    parti's own classes get a prefix, because an application may have a class `Log` too.
    """
    return f"parti.{cls.__name__}" if cls.__module__.startswith("parti.") else own_name(cls)


def declarations_of(cls: Any) -> dict[str, Declaration]:
    """Return the fields of a record, a named tuple or a TypedDict."""
    if hasattr(cls, "__required_keys__"):
        required = cls.__required_keys__ - keys_marked(cls, NotRequired)
        required |= set() if AS_0_8.get() else keys_marked(cls, Required)
        hints = members(cls) | ({"**": extra} if (extra := of_extra_items(cls)) else {})
        return {x: Declaration(y, REQUIRED if x in required else ...) for x, y in hints.items()}
    if issubclass(cls, tuple) and hasattr(cls, "_fields"):
        defaults = getattr(cls, "_field_defaults", {})
        return {
            name: Declaration(members(cls).get(name, Any), defaults.get(name, REQUIRED), str(at))
            for at, name in enumerate(cls._fields)
        }
    found, is_positional = {}, _form(cls) == shapes.POSITIONAL
    for at, (name, field) in enumerate((records.fields(cls) or {}).items()):
        key = str(at) if is_positional else field.key
        default = REQUIRED if field.required else _default(cls, name)
        found[name] = Declaration(field.hint, default, "" if key == name else key)
    return found


def has_validators(cls: Any) -> bool:
    """Return whether a record class can refuse values that have the types of its fields."""
    hints = [field.hint for field in (records.fields(cls) or {}).values()]
    if any(x.marked or x.hint is not bare(x.hint) for hint in hints for x in options(hint)):
        return True
    if records.is_model(cls):
        found, infos = cls.__pydantic_decorators__, cls.model_fields.values()
        constrained = any(info.metadata for info in infos)
        return bool(constrained or found.field_validators or found.model_validators)
    checked = any(one.validator for one in getattr(cls, "__attrs_attrs__", ()))
    return checked or hasattr(cls, "__post_init__") or hasattr(cls, "__attrs_post_init__")


def _form(cls: Any) -> str:
    """Return the `form` of a class's `Definition`, or "" if a shape does not define the class."""
    if not isinstance(cls, type) or cls.__module__.partition(".")[0] in _LIBRARIES:
        return ""
    config = getattr(cls, "__struct_config__", None)
    is_root = getattr(cls, "__pydantic_root_model__", False)
    tests = {
        shapes.ENUM: issubclass(cls, Enum),
        shapes.TYPED_DICT: hasattr(cls, "__required_keys__"),
        shapes.POSITIONAL: is_root or hasattr(cls, "_make") or (config and config.array_like),
        "pydantic": records.is_model(cls),
        "msgspec": config,
        "dataclass": dataclasses.is_dataclass(cls),
        "attrs": hasattr(cls, "__attrs_attrs__"),
        shapes.VALUE: base_of(cls) or issubclass(cls, CONTAINERS),
    }
    return next((form for form, applies in tests.items() if applies), "")


def _live_import(copy: str, cls: type) -> str:
    return (
        f"the copy {copy} still imports {cls.__module__}.{cls.__qualname__}, the live class: "
        "copy its module too, and make the imports within the copy refer to the copy"
    )


def _unique_names(classes: Collection[type], modules: Modules) -> dict[type, str]:
    """Return a unique name for each class.

    Classes with the same name get as many parts of their modules' names as tell them apart.
    """
    groups, names = defaultdict(list), {}
    for cls in classes:
        groups[own_name(cls)].append(cls)
    for name, group in groups.items():
        for cls in group:
            shared = [likeness(cls.__module__, x.__module__) for x in group if x is not cls]
            is_plain = not shared or cls.__module__ == modules.own
            names[cls] = name if is_plain else f"{ending(cls.__module__, max(shared) + 1)}.{name}"
        if len({names[cls] for cls in group}) < len(group):
            raise TypeError(_name_conflict(group, classes, modules))
    return names


def _name_conflict(group: list[type], classes: Collection[type], modules: Modules) -> str:
    """Return the error for classes that have the same name, and modules that seem the same.

    The names of those modules differ at most by a version, as in `shop` and `shop_v1`.
    """
    by_module = {cls.__module__: cls for cls in group}
    have_base = any(all(issubclass(x, base) for x in group) for base in classes)
    live = min(by_module, key=len)  # the name of a copy has a version
    if len(by_module) > 1 and not have_base and modules.is_other_version(live):
        return _live_import(modules.own, by_module[live])
    remedy = "rename one, or copy their base class together with them"
    if len(by_module) > 1 and not have_base:
        remedy = "let each version import only its own, also within a copy"
    where = " and ".join(sorted(by_module))
    return f"several saved classes in {where} are called {own_name(group[0])}: {remedy}"


def _holds_enum_values(cls: Any) -> bool:
    return records.is_model(cls) and bool(cls.model_config.get("use_enum_values"))


def _literal_values(option: Option, *, by_value: bool) -> list[Any]:
    if get_origin(hint := bare(option.hint)) is Literal:
        return [value for value in get_args(hint) if type(value) is option.cls]
    return [*option.cls] if by_value and issubclass(option.cls, Enum) else []


def _literal(value: Any, *, by_value: bool) -> Choice:
    """Describe one value of a `Literal`.

    An enum's value is described with its member's name, so that a renumbering counts as a change.
    """
    is_named = by_value and isinstance(value, Enum)
    parts = (value.value, value.name) if is_named else (value,)
    return Choice(shapes.LITERAL, tuple((Choice(_constant(x)),) for x in parts))


def _constant(value: Any) -> str:
    """Return a text for a default that is the same in every process."""
    if value is REQUIRED:
        return ""
    if isinstance(value, Enum):
        return f"{type(value).__name__}.{value.name}"
    if type(value) in _CONSTANTS:
        return repr(value)
    if type(value) not in CONTAINERS or type(value) in FROZEN_DICTS or not value:
        return shapes.COMPUTED
    items = [*map(_constant, value.items() if isinstance(value, dict) else value)]
    return f"[{', '.join(sorted(items) if isinstance(value, set | frozenset) else items)}]"


def _default(cls: Any, name: str) -> Any:
    if records.is_model(cls):
        return cls.model_fields[name].default
    if issubclass(cls, msgspec.Struct):
        return next(x.default for x in msgspec.structs.fields(cls) if x.name == name)
    declared = dataclasses.fields(cls) if dataclasses.is_dataclass(cls) else cls.__attrs_attrs__
    return next(x.default for x in declared if x.name == name)
