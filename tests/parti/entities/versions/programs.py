"""Generated applications: their classes as a model, their source, and their changes.

Classes, fields and members of enums have ids that survive a rename. So the model knows what a saved
value means in any release, without anything of parti.

A type is a tuple of choices: a scalar's name, the id of a class, `("=", value)` for a `Literal`,
`("list", type)` or `("dict", type)`.
"""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from random import Random

SCALARS = {"int": "7", "str": "'x'", "Decimal": "Decimal('1.5')", "None": "None"}  # with a default
HEADER = """
import enum, parti, pydantic
from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal
from typing import AsyncIterator, Literal
class Refused(parti.EntityError): ...
"""
# The methods for callers of other versions, with the type of the items of `held`.
METHODS = """
numbers: list[int] = []
async def put(self, values: list[{0}]) -> None: self.held = values
async def get(self) -> list[{0}]: return self.held
async def each(self) -> AsyncIterator[{0}]:
    for value in self.held: yield value
async def refuse(self) -> None: raise Refused(self.held)
async def note(self, number: int, value: {0}) -> None:
    self.numbers.append(number)
    self.held.append(value)
async def order(self) -> list[int]: return self.numbers
"""


@dataclass(frozen=True)
class Field:
    name: str
    type: tuple
    default: str = ""
    alias: str = ""


@dataclass
class Class:
    name: str
    fields: dict[int, Field]  # of an enum: its members, whose `default` is their value
    base: int = 0
    is_enum: bool = False


@dataclass
class Program:
    is_pydantic: bool
    classes: dict[int, Class] = field(default_factory=dict)
    # The types of the items of each list and log, and of each method's parameter.
    places: Class = field(default_factory=lambda: Class("Account", {}))
    logs: set[str] = field(default_factory=set)
    has_second_parameter: bool = False
    version: int = 1
    functions: str = ""
    last_id: int = 0

    def new_id(self):
        self.last_id += 1
        return self.last_id

    def add(self, fields, **more):
        at = self.new_id()
        self.classes[at] = Class(f"C{at}", {self.new_id(): x for x in fields}, **more)
        return at

    def add_place(self, prefix, choices):
        at = self.new_id()
        self.places.fields[at] = Field(f"{prefix}{at}", choices)
        self.logs.update([f"log{at}"] if prefix == "log" else [])

    def fields_of(self, at):
        cls = self.classes[at]
        return (self.fields_of(cls.base) if cls.base else {}) | cls.fields

    def records(self, choices=None):
        found = self.classes if choices is None else choices
        return [x for x in found if x in self.classes and not self.classes[x].is_enum]

    def annotation(self, choices):
        values = [repr(x[1]) for x in choices if type(x) is tuple and x[0] == "="]
        texts = [f"Literal[{', '.join(values)}]"] if values else []
        for x in choices:
            if type(x) is not tuple:
                texts.append(x if type(x) is str else self.classes[x].name)
            elif x[0] != "=":
                texts.append(f"{x[0]}[{'str, ' * (x[0] == 'dict')}{self.annotation(x[1])}]")
        return " | ".join(texts)

    def source(self):
        defined = {}
        for at in self.classes:
            self._define(at, defined)
        old = f"shop_v{self.version - 1}"
        head = f"import {old} as v\nclass Account(parti.Entity, previous=v.Account):"
        lines = [head if self.version > 1 else "class Account(parti.Entity):"]
        lines.append(f"version = {self.version}")
        for place in self.places.fields.values():
            hint, more = self.annotation(place.type), ", n: int = 0" * self.has_second_parameter
            if place.name.startswith("method"):
                lines.append(f"async def {place.name}(self, x: {hint}{more}) -> None: ...")
            else:
                held = f"parti.Log[{hint}]" if place.name in self.logs else f"list[{hint}] = []"
                lines.append(f"{place.name}: {held}")
            if place.name == "held":
                lines += METHODS.format(hint).splitlines()
        return "\n".join([HEADER, *defined.values(), "\n    ".join(lines), self.functions])

    def _define(self, choice, defined):
        if type(choice) is tuple and choice[0] != "=":
            for inner in choice[1]:
                self._define(inner, defined)
        if choice not in self.classes or choice in defined:
            return
        cls = self.classes[choice]
        for inner in (cls.base, *(x for one in cls.fields.values() for x in one.type)):
            self._define(inner, defined)
        base = self.classes[cls.base].name if cls.base else "pydantic.BaseModel" * self.is_pydantic
        lines = [f"class {cls.name}({'enum.Enum' if cls.is_enum else base}):", "pass"]
        for x in cls.fields.values():
            value = (
                f"pydantic.Field({x.default or '...'}, alias={x.alias!r})" if x.alias else x.default
            )
            hint = "" if cls.is_enum else f": {self.annotation(x.type)}"
            lines.append(f"{x.name}{hint}{value and ' = '}{value}")
        decorator = "" if cls.is_enum or self.is_pydantic else "@dataclass(kw_only=True)\n"
        defined[choice] = decorator + "\n    ".join(lines)


def first_program(random: Random) -> Program:
    program = Program(is_pydantic=random.random() < 0.5)
    enum = program.add([Field("a", (), "'a'"), Field("b", (), "'b'")], is_enum=True)
    leaves = [("int",), ("str",), ("Decimal",), (enum,), (enum,), (("=", "p"), ("=", "q"))]
    leaves += [("datetime",)] * (random.random() < 0.3)  # its zone needs an exact form

    def some_field(choices=None):
        at, choices = program.new_id(), choices or random.choice(leaves)
        default = SCALARS.get(choices[0], "") * (random.random() < 0.5)
        alias = f"F{at}" * (program.is_pydantic and random.random() < 0.3)
        return Field(f"f{at}", choices, default, alias)

    common, has_tags = some_field(), random.random() < 0.4
    union = tuple(
        program.add(
            [common, *[some_field()] * (random.random() < 0.6), *[_tag(program)] * has_tags]
        )
        for _ in range(random.randint(1, 3))
    )
    if random.random() < 0.3:
        program.add([some_field()], base=random.choice(union))
    held = random.choice([union, (("list", union),), (("dict", union),)])
    outer = (program.add([some_field(held), some_field()]),)
    for prefix in ("items", "log", "method"):
        program.add_place(prefix, random.choice([union, outer]))
    program.places.fields[program.new_id()] = Field("held", random.choice([union, union, outer]))
    return program


def _tag(program):
    value = f"t{program.new_id()}"
    return Field("kind", (("=", value),), repr(value))


class Editor:
    """Changes a program. A method raises IndexError if the program has no place for its change."""

    LISTED = (
        *("add_field", "add_parameter", "add_place", "add_subclass", "add_enum_value"),
        *("add_literal_value", "add_none", "append_record", "turn_list_into_log"),
    )
    UNLISTED = (
        *("rename_field", "rename_class", "swap_class_names", "swap_enum_values", "remove_field"),
        *("change_default", "change_alias", "make_text", "add_str", "reverse_union", "add_tags"),
        *("append_lookalike", "add_field_of_other", "add_none_anywhere"),
    )

    def __init__(self, program, random):
        self.program, self.choice = program, random.choice
        self.records = [program.classes[at] for at in program.records()]
        self.enum = next(x for x in program.classes.values() if x.is_enum)
        self.fresh = f"n{program.new_id()}"
        self.names = [x.name for cls in self.records for x in cls.fields.values()]

    def _edit(self, fits, change, *more):
        owners = [*self.records, *more]
        cls, at = self.choice([(c, at) for c in owners for at, x in c.fields.items() if fits(x)])
        cls.fields[at] = replace(cls.fields[at], **change(cls.fields[at]))

    def _extend(self, fits, choice):
        self._edit(fits, lambda x: {"type": (*x.type, choice)})

    def _edit_union(self, fits, change):
        def items(x):
            return x.type[0][1] if _is_container(x.type[0]) else x.type

        def changed(x):
            new = change(items(x))
            is_inner = _is_container(x.type[0])
            return {"type": ((x.type[0][0], new), *x.type[1:]) if is_inner else new}

        self._edit(lambda x: fits(self.program.records(items(x))), changed, self.program.places)

    def _is_own(self, x):
        return self.names.count(x.name) == 1 and x.name != "kind"

    def _has_tag(self, at):
        return any(x.name == "kind" for x in self.program.fields_of(at).values())

    def _new_field(self):
        scalar = self.choice(["int", "str", "Decimal"])
        alias = self.choice(["", self.fresh.upper()]) * self.program.is_pydantic
        return Field(self.fresh, (scalar,), SCALARS[scalar], alias)

    def add_field(self):
        self.choice(self.records).fields[self.program.new_id()] = self._new_field()

    def add_parameter(self):
        self.program.has_second_parameter = True

    def add_place(self):
        other = self.choice([*self.program.places.fields.values()])
        self.program.add_place(self.choice(["items", "log", "method"]), other.type)

    def add_subclass(self):
        fields = self.choice([[], [self._new_field()]])
        self.program.add(fields, base=self.choice(self.program.records()))

    def add_enum_value(self):
        self.enum.fields[self.program.new_id()] = Field(self.fresh, (), repr(self.fresh))

    def add_literal_value(self):
        self._extend(lambda x: self._is_own(x) and ("=", "p") in x.type, ("=", self.fresh))

    def add_none(self):
        self._extend(lambda x: self._is_own(x) and "None" not in x.type, "None")

    def append_record(self):
        def change(union):
            tag = [_tag(self.program)] * self._has_tag(union[0])
            return (*union, self.program.add([self._new_field(), *tag]))

        self._edit_union(lambda x: len(x) > 1 or any(map(self._has_tag, x)), change)

    def turn_list_into_log(self):
        names = [x.name for x in self.program.places.fields.values() if x.name.startswith("items")]
        self.program.logs.add(self.choice(names))

    def rename_field(self):
        self._edit(bool, lambda _: {"name": self.fresh})

    def rename_class(self):
        self.choice(self.records).name = self.fresh.upper()

    def swap_class_names(self):
        """Swap the names of different classes. For equal ones, only the meaning would change."""

        def names(cls):
            return {x.name for x in cls.fields.values()}

        one = self.choice(self.records)
        other = self.choice(
            [x for x in self.records if names(x) - names(one) and names(one) - names(x)]
        )
        one.name, other.name = other.name, one.name

    def swap_enum_values(self):
        (at, one), (to, other), *_ = self.enum.fields.items()
        self.enum.fields[at] = replace(one, default=other.default)
        self.enum.fields[to] = replace(other, default=one.default)

    def remove_field(self):
        cls = self.choice(self.records)
        del cls.fields[self.choice([at for at, x in cls.fields.items() if x.type[0] in SCALARS])]

    def change_default(self):
        self._edit(lambda x: x.default == "7", lambda _: {"default": "8"})

    def change_alias(self):
        self._edit(lambda _: self.program.is_pydantic, lambda _: {"alias": self.fresh.upper()})

    def make_text(self):
        self._edit(lambda x: x.type == ("int",), lambda _: {"type": ("str",), "default": ""})

    def add_str(self):
        self._extend(lambda x: "str" not in x.type, "str")

    def reverse_union(self):
        self._edit_union(lambda x: len(x) > 1, lambda union: union[::-1])

    def add_tags(self):
        self.choice([] if "kind" in self.names else [True])
        for cls in (cls for cls in self.records if not cls.base):
            cls.fields[self.program.new_id()] = _tag(self.program)

    def append_lookalike(self):
        def change(union):
            fields = [*self.program.fields_of(self.choice(self.program.records(union))).values()]
            texts = [Field(x.name, ("str",), alias=x.alias) for x in fields]
            new = self.choice([fields, fields[:1], [*fields, self._new_field()], texts])
            return (*union, self.program.add(new))

        self._edit_union(bool, change)

    def add_field_of_other(self):
        at = self.choice(
            [x for x in self.program.records() if all(c.base != x for c in self.records)]
        )
        own = {x for one in self.program.fields_of(at).values() for x in (one.name, one.alias) if x}
        fields = [x for cls in self.records for x in cls.fields.values()]
        other = self.choice([x for x in fields if own.isdisjoint((x.name, x.alias))])
        new = replace(self._new_field(), name=other.name, alias=other.alias)
        self.program.classes[at].fields[self.program.new_id()] = new

    def add_none_anywhere(self):
        self._extend(lambda x: "None" not in x.type, "None")


def _is_container(choice):
    return type(choice) is tuple and choice[0] != "="


def functions_between(old: Program, new: Program) -> str:
    """Return the source of the functions that a developer would write for a new version."""
    texts = {}
    for at in old.records():
        before, after, lines = old.fields_of(at), new.fields_of(at), []
        for one, was in before.items():
            if (now := after.get(one)) is None:
                lines.append("pass")
            elif "int" in was.type and "int" not in now.type:
                lines.append(f"new.{now.name} = str(old.{was.name})")
            elif was.name != now.name:
                lines.append(f"new.{now.name} = old.{was.name}")
        names = old.classes[at].name, new.classes[at].name
        if lines or names[0] != names[1] or old.classes[at].base in texts:
            head = f"@parti.converts(Account)\ndef convert{at}(old: v.{names[0]}, new: {names[1]}):"
            texts[at] = "\n    ".join([head, "pass", *lines])
    return "\n".join(texts.values())
