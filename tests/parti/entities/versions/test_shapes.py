"""`check_shapes` and its file. `test_series.py` compares its verdicts with real reads."""

from __future__ import annotations

import re

import pytest

import parti
from parti.entities.testing import check_shapes
from tests.parti.entities.versions.series import imported
from tests.parti.entities.versions.two_sources import both

CLASSES = """
class Color(enum.Enum):
    red = "red"
    <~blue = "blue">
@dataclass
class A:
    x: int
    <~y: int = 0>
@dataclass
class B:
    z: int
class Point(NamedTuple):
    x: int
    <~y: int = 0>
class Row(TypedDict):
    x: int
    <~y: "NotRequired[int]">
class Tree(BaseModel):
    children: list["Tree"] = []
    extra: pydantic.JsonValue = None
    <~size: int = 0>
class Paint(BaseModel, use_enum_values=True):
    color: Color
@dataclass
class Log:
    <line~text>: str = ""
class Account:
    """


@pytest.fixture
def file(tmp_path):
    return tmp_path / "shapes.json"


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    ("body", "refusal"),
    [
        ("x: Color | A | B<~ | None> = Color.red", ""),
        ("x: <Optional[List[Row]]~None | list[Row]> = None", ""),
        ("x: list[Paint] = []", ""),
        ("x: list[Tree] = <[]~parti.field(list)>", ""),
        ("""x: Literal["a | b]", "it's"<~, 3>] = "it's" """, ""),
        ("x: <int~Annotated[int, 'note']> = <1~Field(1)>", ""),
        ("x: set[str] = <{'a', 'b'}~{'b', 'a'}>", ""),
        ("async def m(self, a: int<~, b: int = 0>, *, c: int = 0): ...", ""),
        ("<x~y>: int = 0", "Account.x is gone"),
        ("x: <int~float> = 0", "was int and is float"),
        ("x: list[int] = <[1]~[2]>", "had the default [1]"),
        ("x: int< | None~> = 0", "was int | None"),
        ("x: Decimal<~ | str> = Decimal(1)", "is Decimal | str"),
        ("x: Decimal<~ | Literal['1']> = Decimal(1)", "Literal['1']"),
        ("x: Color | str = ''", "members have changed"),
        ("x: list[A] | list[B] = []", "members have changed"),
        ("x: A | dict = {}", "members have changed"),
        ("x: list[<A | B~B | A>] = []", "is list[B | A]"),
        ("x: list[Point] = []", "Point.y is new"),
        ("x: <parti.Log[int]~list[int] = []>", "Log[int] and is list[int]"),
        ("x: parti.Log[Log]", "Log.line is gone"),
        ("async def m(self, <a, b~b, a>): ...", "Account.m(a) had the position 0"),
        ("async def m(self, <~a=0, >*more): ...", "Account.m(*) had the position 0"),
        ("async def m(self<~, a>): ...", "Account.m(a) is new"),
        ("async def <m~n>(self): ...", "Account.m() is gone"),
        ("version = <1~2>", "version 1 of Account has no class"),
    ],
)
def test_only_listed_changes_are_accepted(release, file, body, refusal):
    before, after = both(CLASSES + body)
    check_shapes(file, release(before), record=True)
    recorded, new = file.read_text(), release(after)
    if refusal:
        with pytest.raises(TypeError, match=re.escape(refusal)):
            check_shapes(file, new, record=True)
        assert file.read_text() == recorded
    else:
        check_shapes(file, new, record=True)
        check_shapes(file, new)


def test_a_safe_change_fails_until_it_is_recorded_and_adds_only_its_class(release, file):
    sources = both(CLASSES + "x: list[A | B] = []")
    for source, error in zip(sources, ("does not exist", "lacks the current shape"), strict=True):
        with pytest.raises(TypeError, match=error):
            check_shapes(file, release(source))
        check_shapes(file, release(source), record=True)
    assert [file.read_text().count(f'"{name}":') for name in "AB"] == [2, 1]
    with pytest.raises(TypeError, match=r"A\.y is gone in version 1"):
        check_shapes(file, release(sources[1], previous=sources[0]), record=True)


def test_a_function_cannot_be_added_to_the_arguments_of_a_recorded_version(release, file):
    source = "class Account:\n    async def pay(self, amount: int): ..."
    check_shapes(file, release(source, previous=source), record=True)
    function = "parti.converts(Account, 'pay')(lambda amount: (amount * 100,))"
    with pytest.raises(TypeError, match="converted in version 2"):
        check_shapes(file, release(source, function, previous=source), record=True)


def test_a_new_field_cannot_take_a_name_that_its_version_has_removed(release, file):
    old, new = both("class Account:\n    <rebate~discount>: int = 0")
    function = "@parti.converts(Account)\ndef rename(old: v1.Account, new: Account): ..."
    check_shapes(file, release(new, function, previous=old), record=True)
    with pytest.raises(TypeError, match=r"Account\.rebate is new, but"):
        check_shapes(file, release(new + "; rebate: int = 0", function, previous=old), record=True)


def test_a_kind_disappears_only_if_it_is_retired(release, file):
    account, cart = release("class Account: ..."), type("Cart", (parti.Entity,), {})
    check_shapes(file, account, cart, record=True)
    with pytest.raises(TypeError, match="kind Cart"):
        check_shapes(file, account, record=True)
    check_shapes(file, account, retired=["Cart"])


def test_another_encoding_is_read_and_a_merge_conflict_is_named(release, file):
    check_shapes(file, account := release("class Account:\n    größe: str = 'é'"), record=True)
    text = file.read_text("utf-8")
    for encoding in ("utf-8-sig", "utf-16"):
        file.write_text(text, encoding, newline="\r\n")
        check_shapes(file, account)
    file.write_text("<" * 7 + text, "utf-8")
    with pytest.raises(ValueError, match=r"shapes\.json is not a file of shapes"):
        check_shapes(file, account, record=True)


@pytest.mark.slow
def test_the_messages_of_an_agent_library_take_few_lines(release, file):
    source = "from pydantic_ai.messages import ModelMessage\n"
    account = release(source + "class Account:\n    messages: parti.Log[ModelMessage]")
    check_shapes(file, account, record=True)
    check_shapes(file, account)
    assert 10 < len(file.read_text().splitlines()) < 150


def test_a_subclass_that_depends_on_an_import_is_named_with_its_module(release, file):
    source = "@dataclass\nclass Event:\n    id: str\nclass Account:\n    events: list[Event] = []"
    check_shapes(file, account := release(source), record=True)
    web = imported("shop_web", "import shop\nclass Usage(shop.Event): ...")
    with pytest.raises(TypeError, match=r"Usage in the module shop_web: .* import shop_web here"):
        check_shapes(file, account)
    check_shapes(file, account, record=True)
    with pytest.raises(TypeError, match=rf"{web.Usage.__name__} is gone, unless its module"):
        check_shapes(file, release(source))
