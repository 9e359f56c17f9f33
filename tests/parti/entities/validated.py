"""Records whose plain form lacks what their validators look at, and entities that save them."""

from tests.parti.entities.spellings.programs import HEAD, imported

# For each style: the head of a class, its base, and a validator that calls the method `is_valid`.
HOOK = "def __post_init__(self): check(self)"
STYLES = {
    "dataclass": ("@dataclass", "", HOOK),
    "attrs": (
        "@attrs.define(on_setattr=attrs.setters.NO_OP)",
        "",
        "note: str = attrs.field(default='', validator=lambda self, *_: check(self))",
    ),
    "struct": ("", "msgspec.Struct", HOOK),
    "model": (
        "",
        "pydantic.BaseModel",
        "@pydantic.model_validator(mode='after')\n    def _checked(self): return check(self)",
    ),
}
SOURCE = """
from datetime import UTC, datetime
from typing import Any, Literal, TypedDict
from zoneinfo import ZoneInfo
class Refused(parti.EntityError): ...
TOKYO, EXPIRED = ZoneInfo("Asia/Tokyo"), []
def at(hour): return datetime(2030, 1, 7, hour, tzinfo=TOKYO)
def check(record):
    if not record.is_valid() or record.x in EXPIRED:
        raise {error}("refused")
    return record
def changed(record, x):
    record.x = x
    return record
{head}
class Appointment({base}):
    x: datetime
    {hook}
    def is_valid(self): return self.x.tzinfo is TOKYO and 9 <= self.x.hour < 17
{head}
class Shape({base}):
    x: int
    {hook}
    def is_valid(self): raise NotImplementedError
{head}
class Square(Shape):
    def is_valid(self): return self.x > 0
{head}
class Deposit({base}):
    x: int
    {hook}
    def is_valid(self): return self.x > 0
{head}
class Withdrawal({base}):
    x: int
    {hook}
    def is_valid(self): return self.x < 0
{head}
class Event({base}):
    x: dict[str, Any]
    {hook}
    def is_valid(self): return isinstance(self.x["seats"], set)
{head}
class Around({base}):
    parts: list[Appointment]
    x: int = 1
    {hook}
    def is_valid(self): return self.x > 0 and all(x.x.tzinfo is TOKYO for x in self.parts)
{more}
Row = {hint}
class Base(parti.Entity{generic}):
    rows: dict[str, {row}] = {{}}
    history: parti.Log[{row}]
    notes: str = ""
    got: str = ""
    async def run(self, code: str) -> None:
        exec(code)
    async def echo(self, row: {row}) -> {row}:
        return row
    async def take(self, row: {row}) -> None:
        self.got = repr(row)
    @parti.shared
    async def saved(self) -> list[str]:
        return [*map(repr, (*self.rows.values(), *await self.history.read(0))), self.got]
class Book({parent}): pass
"""
# For each subject: the annotation, a valid record, and a value of its field that is invalid.
SUBJECTS = {
    "zone": ("Appointment", "Appointment(x=at(10))", "at(3)"),
    "subclass": ("Shape", "Square(x=2)", "-2"),
    "union": ("Deposit | Withdrawal", "Withdrawal(x=-1)", "0"),
    "any": ("Event", "Event(x={'seats': {1}})", "{'seats': (1,)}"),
    "nested": ("Around", "Around(parts=[Appointment(x=at(10))])", "0"),
}


def book(hint, style="dataclass", error="Refused", *, generic=False, more=""):
    """Import a module whose entity `Book` has rows, entries and arguments of one annotation."""
    head, base, hook = STYLES[style]
    spelling = (", Generic[T]", "T", "Base[Row]") if generic else ("", "Row", "Base")
    names = dict(zip(("generic", "row", "parent"), spelling, strict=True))
    parts = {"head": head, "base": base, "hook": hook, "more": more}
    return imported(HEAD + SOURCE.format(hint=hint, error=error, **parts, **names))
