"""Generates the source of an entity class twice: with plain annotations, and with other spellings.

Both modules have the same classes and values.
"""

from __future__ import annotations

import contextlib
import itertools
import linecache
import random
import sys
from collections.abc import Iterator
from types import ModuleType
from typing import NamedTuple

MODULE = "spelled_shop"

HEAD = """
import enum, typing
from collections import deque
from collections.abc import AsyncIterator as Stream
from dataclasses import dataclass
from datetime import date, datetime
from decimal import Decimal
from typing import Annotated, Final, Generic, Literal, NamedTuple, NewType
from zoneinfo import ZoneInfo
import attrs, msgspec, pydantic, parti
from typing_extensions import ReadOnly, TypeAliasType, TypedDict, TypeVar
if typing.TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from sqlite3 import Connection
T, U = typing.TypeVar("T"), typing.TypeVar("U")
class Color(enum.Enum):
    RED = "red"
@dataclass
class Order:
    rebate: int = 0
@dataclass
class Refund:
    cents: int
class Row(TypedDict):
    rebate: int
class Seat(pydantic.BaseModel):
    row: int
class Model(pydantic.BaseModel, Generic[T]):
    items: list[T]
@dataclass
class Page(Generic[T]):
    rows: list[T]
"""
# Annotation, value, and a value that does not fit or has to be converted.
LEAVES = [
    ("int", "7", "'seven'"),
    ("str", "'2027-03-01'", "7"),
    ("float", "1.5", "2"),
    ("float", "1.5", "Decimal('1.5')"),
    ("date", "date(2027, 3, 1)", "'2027-03-01'"),
    ("Row", "{'rebate': 30}", "{'rebate': 30, 'note': 'x'}"),
    ("Decimal", "Decimal('1.50')", "[]"),
    ("date", "date(2027, 3, 1)", "7"),
    ("datetime", "datetime(2027, 3, 1, tzinfo=ZoneInfo('Europe/Berlin'))", "'soon'"),
    ("Color", "Color.RED", "'blue'"),
    ("Literal['a', 'b']", "'b'", "'c'"),
    ("Annotated[int, msgspec.Meta(gt=0)]", "3", "-3"),
    ("Order", "Order(30)", "{'rebate': 30, 'note': 'x'}"),
    ("Order", "Order(30)", "Refund(5)"),
    ("Order", "Order(30)", "{'rebate': 30}"),
    ("Seat", "Seat(row=4)", "7"),
    ("Order | Refund", "Refund(5)", "7"),
    ("Refund | Order", "Order(30)", "'x'"),
]
# Annotation, its older spelling, and value.
CONTAINERS = [
    ("list[{}]", "typing.List[{}]", "[{}]"),
    ("dict[str, {}]", "typing.Dict[str, {}]", "{{'a': {}}}"),
    ("tuple[int, {}]", "typing.Tuple[int, {}]", "(1, {})"),
    ("tuple[{}, ...]", "typing.Tuple[{}, ...]", "({},)"),
    ("deque[{}]", "typing.Deque[{}]", "deque([{}])"),
    ("list[{} | None]", "list[typing.Optional[{}]]", "[None, {}]"),
    ("Page[{}]", "Page[{}]", "Page([{}])"),
]
# Decorator and base class.
RECORDS = [
    ("@dataclass", ""),
    ("@dataclass(slots=True)", ""),
    ("@attrs.define", ""),
    ("", "msgspec.Struct"),
    ("", "pydantic.BaseModel"),
    ("", "TypedDict"),
    ("", "NamedTuple"),
]
ENTITY = """
{error}
class Declined(parti.EntityError):
    detail: {hint}
class {name}:
    field: {field} = None
    entries: {log}
{more}
    async def put(self, given: {hint}) -> {hint}: ...
    async def chunks(self) -> {stream}[{hint}]:
        yield
{subclass}
def value(): return {value}
def misfit(): return {misfit}
"""


class Type(NamedTuple):
    plain: str
    spelled: str
    value: str
    misfit: str


class Program:
    """The two sources for one seed."""

    def __init__(self, seed: int) -> None:
        self._random, self._numbers = random.Random(seed), itertools.count()
        self._plain, self._spelled = [HEAD], [HEAD]
        if self._chance(0.4):
            self._spelled.insert(0, "from __future__ import annotations")
        # pydantic decodes other records in a model itself, and ignores their bases' arguments.
        self.has_clear_plain_form = True
        self._entity(self._type(self._random.randint(0, 3)))
        self.plain, self.spelled = "\n".join(self._plain), "\n".join(self._spelled)

    def _chance(self, share: float) -> bool:
        return self._random.random() < share

    def _name(self, start: str) -> str:
        return f"{start}{next(self._numbers)}"

    def _type(self, depth: int, *, in_model: bool = False) -> Type:
        if depth == 0:
            found = self._leaf(in_model=in_model)
        elif self._chance(0.6):
            found = self._container(self._type(depth - 1, in_model=in_model))
        else:
            found = self._record(depth, in_model=in_model)
        while self._chance(0.25):
            found = found._replace(spelled=self._respelled(found.spelled))
        return found

    def _leaf(self, *, in_model: bool) -> Type:
        hint, value, misfit = self._random.choice(LEAVES)
        found = Type(hint, hint, value, misfit)
        return self._model(found) if self._chance(0.15) and not in_model else found

    def _alias(self, value: str, *variables: str) -> str:
        name, listed = self._name("Alias"), ", ".join(variables)
        if self._chance(0.7):
            self._spelled.append(f"type {name}{f'[{listed}]' if listed else ''} = {value}")
        else:
            value = repr(value) if self._chance(0.2) else value
            given = f"({listed},)" if listed else "()"
            self._spelled.append(f"{name} = TypeAliasType({name!r}, {value}, type_params={given})")
        return name

    def _respelled(self, hint: str) -> str:
        way, name = self._random.randrange(6), self._name("Named")
        if way < 2:
            return self._alias(hint)
        if way == 2:
            return f"{self._alias('T', 'T')}[{hint}]"
        if way == 3:
            self._spelled.append(f"{name} = NewType({name!r}, {hint})")
            return name
        if way == 4:  # a generic alias without its argument
            argument = self._random.choice(["bound", "default"])
            self._spelled.append(f"{name} = TypeVar({name!r}, {argument}={hint})")
            self._spelled.append(
                f"Bare{name} = TypeAliasType('Bare', {name}, type_params=({name},))"
            )
            return f"Bare{name}"
        return f"Annotated[{hint}, 'a remark']"

    def _model(self, leaf: Type) -> Type:
        """Return a generic model. `Model[T]` is `Model` itself, and `Model[U]` is a subclass."""
        variable, plain = self._random.choice("TU"), f"Model[{leaf.plain}]"
        name = self._name("Models")
        given = f"list[Model[{variable}]], type_params=({variable},)"
        self._spelled.append(f"{name} = TypeAliasType({name!r}, {given})")
        values = (f"[{cls}(items=[{leaf.value}])]" for cls in (plain, "Model"))
        return Type(f"list[{plain}]", f"{name}[{leaf.plain}]", *values)

    def _container(self, inner: Type) -> Type:
        plain, older, value = self._random.choice(CONTAINERS)
        form, way = older if self._chance(0.2) else plain, self._random.randrange(4)
        spelled = form.format(inner.spelled)
        if way == 0:
            spelled = f"{self._alias(form.format('T'), 'T')}[{inner.spelled}]"
        elif way == 1:  # the parameters have another order than their uses
            first = self._alias(form.format("T"), "U", "T")
            spelled = f"{self._alias(f'{first}[T, U]', 'U', 'T')}[{inner.spelled}, bytes]"
        values = value.format(inner.value), value.format(inner.misfit)
        return Type(plain.format(inner.plain), spelled, *values)

    def _record(self, depth: int, *, in_model: bool) -> Type:
        decorator, base = self._random.choice(RECORDS[:2] + RECORDS[4:6] if in_model else RECORDS)
        inner = self._type(depth - 1, in_model=in_model or "pydantic" in base)
        name, hint = self._name("Record"), inner.spelled
        self._plain.append(f"{decorator}\nclass {name}({base}):\n    part: {inner.plain}")
        form = "ReadOnly[{}]" if base == "TypedDict" and self._chance(0.5) else "{}"
        if base != "NamedTuple" and self._chance(0.5):
            self.has_clear_plain_form &= not in_model or "pydantic" in base
            head = f"Base{name}({base + ', ' if base else ''}Generic[T])"
            if self._chance(0.5) and base != "TypedDict":
                head = f"Base{name}[T]({base})"
            self._spelled.append(f"{decorator}\nclass {head}:\n    part: {form.format('T')}")
            self._spelled.append(f"{decorator}\nclass {name}(Base{name}[{hint}]): pass")
        else:
            hint = repr(form.format(hint)) if self._chance(0.2) else form.format(hint)
            self._spelled.append(f"{decorator}\nclass {name}({base}):\n    part: {hint}")
        return Type(name, name, f"{name}(part={inner.value})", f"{name}(part={inner.misfit})")

    def _entity(self, found: Type) -> None:
        parts = {"value": found.value, "misfit": found.misfit, "error": "@dataclass"}
        parts |= {"name": "Shop(parti.Entity)", "more": "", "stream": "Stream", "subclass": ""}

        def source(hint: str, field: str = "{}", log: str = "parti.Log[{}]") -> str:
            field = field.format(f"{hint} | None")
            return ENTITY.format(hint=hint, field=field, log=log.format(hint), **parts)

        self._plain.append(source(found.plain))
        hint, log = found.spelled, "parti.Log[{}]"
        if self._chance(0.3):
            parts["error"] = "@dataclass(slots=True)"
        if self._chance(0.3):
            parts["name"] = "Base(parti.Entity, Generic[T])"
            if self._chance(0.5):
                parts["name"] = "Base[T](parti.Entity)"
            parts["subclass"] = (
                f"class Middle(Base[U], Generic[T, U]): pass\nclass Shop(Middle[int, {hint}]): pass"
            )
            hint = "T"
        if self._chance(0.1):
            log = f"{self._alias('parti.Log[T]', 'T')}[{{}}]"
        if self._chance(0.15):
            parts["stream"] = "AsyncIterator"
        if self._chance(0.1):
            parts["more"] = "    _cache: Connection\n    pool: typing.ClassVar[Connection]\n"
            parts["more"] += "    def list(self): ...\n    def dict(self): ..."
        self._spelled.append(source(hint, "Final[{}]" if self._chance(0.1) else "{}", log))


@contextlib.contextmanager
def imported(source: str, name: str = MODULE) -> Iterator[ModuleType]:
    """Run a source as a module, which is known by its name within the block."""
    # The caches of `typing` would give one program the order of another's unions.
    for clear in sys.modules["typing"]._cleanups:
        clear()
    outer, module = sys.modules.get(name), ModuleType(name)
    sys.modules[name] = module
    file = f"{name}-{hash(source):x}.py"  # parti reads the source of generic entities
    linecache.cache[file] = (len(source), None, source.splitlines(keepends=True), file)
    try:
        exec(compile(source, file, "exec", dont_inherit=True), vars(module))
        yield module
    finally:
        del sys.modules[name]
        linecache.cache.pop(file, None)
        if outer:
            sys.modules[name] = outer
