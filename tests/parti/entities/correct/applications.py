"""Generated applications that follow the manual: their records, constants and values.

Values are source text, so that another process can build equal ones. An application's records are
in the module `shop_models`, which lies in a source folder or among the installed packages.
"""

import importlib.util
import sys
import tempfile
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

HEADER = """
import dataclasses, enum, logging, re, uuid
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from typing import Annotated, ClassVar, Literal
import attrs, msgspec, parti, pydantic, pydantic.dataclasses
"""


class Library(NamedTuple):
    head: str  # of a class, with `{}` for its name
    factory: str  # a default, with `{}` for the function that computes it
    frozen: str  # the head of an immutable class


_DATACLASS = "dataclasses.field(default_factory={})"
LIBRARIES = {
    "dataclass": Library(
        "@dataclasses.dataclass(kw_only=True)\nclass {}:",
        _DATACLASS,
        "@dataclasses.dataclass(frozen=True)\nclass {}:",
    ),
    "slots": Library(
        "@dataclasses.dataclass(kw_only=True, slots=True)\nclass {}:",
        _DATACLASS,
        "@dataclasses.dataclass(frozen=True, slots=True)\nclass {}:",
    ),
    "attrs": Library(
        "@attrs.define(kw_only=True)\nclass {}:", "attrs.Factory({})", "@attrs.frozen\nclass {}:"
    ),
    "msgspec": Library(
        "class {}(msgspec.Struct, kw_only=True):",
        "msgspec.field(default_factory={})",
        "class {}(msgspec.Struct, frozen=True):",
    ),
    "pydantic": Library(
        "class {}(pydantic.BaseModel):",
        "pydantic.Field(default_factory={})",
        "class {}(pydantic.BaseModel, frozen=True):",
    ),
    "pydantic dataclass": Library(
        "@pydantic.dataclasses.dataclass(kw_only=True)\nclass {}:",
        _DATACLASS,
        "@pydantic.dataclasses.dataclass(frozen=True)\nclass {}:",
    ),
}


class Type(NamedTuple):
    hint: str
    values: tuple[str, ...]  # different ones; the first is the default, unless that is computed
    factory: str = ""
    is_computed: bool = False


_ROLES = "'read', 'write', 'admin', 'billing', 'audit'"
TYPES = (
    Type("int", ("0", "100", "999")),
    Type("bool", ("True", "False")),
    Type("str", ("'mail'", "''", "'sms'")),
    Type("str | None", ("None", "'checked'", "''")),
    Type("Decimal", ("Decimal('1.5')", "Decimal('0')", "Decimal('19.99')")),
    Type("Literal['open', 'paid']", ("'open'", "'paid'")),
    Type("pydantic.PositiveInt", ("1", "500", "7")),
    Type("Annotated[int, msgspec.Meta(ge=0)]", ("0", "3", "4")),
    Type("Annotated[str, pydantic.Field(max_length=5)]", ("''", "'abcde'", "'x'")),
    Type("list[int]", ("[]", "[1, 2]", "[2, 1]"), "list"),
    Type("set[str]", ("set()", f"{{{_ROLES}}}", "{'read', 'write'}"), "set"),
    Type("frozenset[str]", ("frozenset()", f"frozenset({{{_ROLES}}})", "frozenset('abc')")),
    Type(
        "dict[str, set[str]]",
        ("{}", f"{{x: set(x) for x in {{{_ROLES}}}}}", "{'a': set()}"),
        "dict",
    ),
    Type(
        "list[set[str]]",
        ("[]", f"[{{{_ROLES}}}, set('xyz')]", f"[set('xyz'), {{{_ROLES}}}]"),
        "list",
    ),
)
COMPUTED = (
    Type("uuid.UUID", ("uuid.UUID(int=1)", "uuid.UUID(int=2)"), "uuid.uuid4", is_computed=True),
    Type(
        "datetime",
        ("datetime(2030, 1, 1, tzinfo=UTC)", "datetime(2030, 1, 2, tzinfo=UTC)"),
        "lambda: datetime.now(UTC)",
        is_computed=True,
    ),
)
# Only pydantic can apply this constraint, because it changes the value.
STRIPPED = Type(
    "Annotated[str, pydantic.StringConstraints(strip_whitespace=True, min_length=1)]",
    ("'anonymous'", "'bob'", "'alice'"),
)
CONSTANTS = (
    "_policy = Policy(attempts=3)",
    "_policies = (Policy(attempts=1), Policy(attempts=2))",
    "_log = logging.getLogger('shop')",
    "_pattern = re.compile('[a-z]+')",
    "_roles = frozenset({'read', 'write'})",
    "_fee = Decimal('0.30')",
    "_grace = timedelta(days=3)",
    "_level = Level.HIGH",
    "_known: ClassVar[dict[str, int]] = {}",
    "RATES = {'de': 19}",
)
# `RUNS` stands for another system, such as a mail server.
METHODS = """
async def add(self, line: Line) -> int:
    RUNS.append('add')
    self.lines.append(line)
    return len(self.lines)
async def keep_last(self, line: Line) -> None:
    RUNS.append('keep_last')
    self.lines = [*self.lines[-1:], line]
async def assign(self, path: str, value: str) -> None:
    RUNS.append('assign')
    exec(f'self.{path} = {value}')
async def add_later(self, line: Line) -> None:
    self.remind(Account.add, line, after=3600)
@parti.shared
async def differs(self, expected: dict[str, str]) -> dict[str, str]:
    found = {path: eval(path, globals(), {'self': self}) for path in expected}
    return {path: repr(x) for path, x in found.items() if x != eval(expected[path])}
"""


@dataclass
class Application:
    """One release. An `Account` has a list of `Line`, each of which has one `Detail`."""

    library: str
    policy: str  # the library of the constant record
    folder: str
    is_stringified: bool
    constants: list[str]
    fields: dict[str, dict[str, Type]] = field(default_factory=dict)  # by class and name

    def types_for(self, cls, *, computed):
        """Return the types that a field of the class may have."""
        is_pydantic = cls != "Account" and self.library.startswith("pydantic")
        return [*TYPES, *COMPUTED * 2 * (computed and cls != "Account"), *[STRIPPED] * is_pydantic]

    def sources(self):
        """Return the texts of the modules `shop_models` and `shop`."""
        header = "from __future__ import annotations\n" * self.is_stringified + HEADER
        library = LIBRARIES[self.library]
        models = [
            header,
            _class("class Level(enum.Enum):", ["HIGH = 1"]),
            _class(LIBRARIES[self.policy].frozen.format("Policy"), ["attempts: int"]),
            _class(library.head.format("Detail"), self._lines("Detail", library.factory)),
            _class(
                library.head.format("Line"),
                ["detail: Detail", *self._lines("Line", library.factory)],
            ),
        ]
        own = ["lines: list[Line] = []", *self._lines("Account", "{}()"), *self.constants]
        account = _class("class Account(parti.Entity):", [*own, *METHODS.splitlines()])
        imports = "from shop_models import Detail, Level, Line, Policy\nRUNS = []"
        return "\n".join(models), f"{header}\n{imports}\n{account}"

    def _lines(self, cls, factory):
        return [
            f"{name}: {x.hint} = {factory.format(x.factory) if x.factory else x.values[0]}"
            for name, x in self.fields[cls].items()
        ]

    def imported(self, root):
        """Write the modules below a folder, import them, and return `shop`."""
        base = Path(tempfile.mkdtemp(dir=root))
        paths = base / self.folder / "shop_models.py", base / "shop.py"
        for path, source in zip(paths, self.sources(), strict=True):
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(source)
            spec = importlib.util.spec_from_file_location(path.stem, path)
            module = sys.modules[path.stem] = importlib.util.module_from_spec(spec)
            spec.loader.exec_module(module)
        return module

    def some_line(self, random, *, sets_computed=True):
        """Return the values that a caller sets in a line, by their paths."""
        return {
            f"{prefix}{name}": random.choice(x.values)
            for cls, prefix in (("Line", ""), ("Detail", "detail."))
            for name, x in self.fields[cls].items()
            if (x.is_computed and sets_computed) or random.random() < 0.4
        }

    def type_at(self, path):
        """Return the type at a path within a line, or None if this release lacks the field."""
        outer, _, name = path.rpartition(".")
        return self.fields["Detail" if outer else "Line"].get(name)


def _class(head, lines):
    return "\n    ".join([head, *lines])


def first_application(random):
    """Return an application of any library, with one to four fields in each class."""
    application = Application(
        library=random.choice([*LIBRARIES]),
        policy=random.choice([*LIBRARIES]),
        folder=random.choice(["src", "lib/site-packages"]),
        is_stringified=random.random() < 0.3,
        constants=random.sample(CONSTANTS, 3),
    )
    for cls in ("Account", "Line", "Detail"):
        types = random.choices(application.types_for(cls, computed=True), k=random.randint(1, 4))
        application.fields[cls] = {f"{cls.lower()}{at}": x for at, x in enumerate(types)}
    return application


def line_of(module, values):
    """Build a `Line` of an imported application from the values at its paths."""
    own = (f"{path}={x}" for path, x in values.items() if "." not in path)
    inner = (f"{path.partition('.')[2]}={x}" for path, x in values.items() if "." in path)
    return eval(f"Line(detail=Detail({', '.join(inner)}), {', '.join(own)})", vars(module))
