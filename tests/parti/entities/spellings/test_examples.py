"""Spellings that the generated programs lack, and what a worker says about unresolved names."""

import contextlib
import re
from datetime import date

import pytest

from parti.entities._checks import release_check
from parti.entities._checks.dry_run import DryRun
from parti.entities._model.kinds import kind_for
from parti.entities._model.values.annotations import as_release_0_8
from parti.entities._model.values.codec import Codec, warn_once
from parti.entities._model.values.plain import to_json
from parti.entities._model.versions.recorded import Recorded
from parti.entities.testing import Sandbox, check_shapes
from tests.manual.pages import DOCS, blocks
from tests.parti.entities.spellings.places import UNTYPED_PLACES, read, write
from tests.parti.entities.spellings.programs import HEAD, imported

DEFERRED = "from __future__ import annotations\n"
TS = "Ts = typing.TypeVarTuple('Ts')\n"
BY_ID = 'ById = TypeAliasType("ById", dict[str, T], type_params=(T,))\n'
# Since Python 3.14, annotations are deferred without that import, in another way.
deferring = pytest.mark.parametrize("start", [DEFERRED, ""])


@pytest.fixture(autouse=True)
def _repeated_warnings():
    warn_once.cache_clear()


def alias(name, value, *variables):
    listed = ", ".join(variables).replace("Ts", "*Ts")
    return f"type {name}{f'[{listed}]' if listed else ''} = {value}\n"


def shop(hint, more=""):
    return f"class Shop(parti.Entity):\n    field: {hint} = None\n{more}\n"


@pytest.mark.parametrize(
    ("source", "hint", "value", "has_order"),
    [
        (alias("Json", "dict[str, Json] | list[Json] | int | None"), "Json", "{'a': [[1]]}", False),
        (alias("Tree", "T | list[Tree[T]]", "T"), "Tree[Order]", "[[[[[Order(1)]]]]]", True),
        (
            alias("A", "T | list[B[T]]", "T") + alias("B", "dict[str, A[T] | B[T]]", "T"),
            "A[Order]",
            "[{'a': {'b': [{'c': Order(1)}]}}]",
            True,
        ),
        (
            alias("Tree", "Order | list[Tree]") + "@dataclass\nclass Box:\n    tree: Tree\n",
            "Box",
            "Box([[Order(1)]])",
            True,
        ),
        (
            "@dataclass\nclass Node(Generic[T]):\n    one: T\n    more: 'list[Node[T]]'\n" + BY_ID,
            "Node[ById[Order]]",
            "Node({}, [Node({'a': Order(1)}, [])])",
            True,
        ),
        ("@dataclass\nclass Up:\n    to: typing.Self | None\n", "Up", "Up(Up(None))", False),
        (
            "B = TypeVar('B', bound='Order')\n@dataclass\nclass Box(Generic[B]):\n    one: B\n",
            "Box",
            "Box(Order(1))",
            True,
        ),
        (
            """
D = TypeVar("D", default=Order)
@dataclass
class Box(Generic[D]):
    one: D
@dataclass
class Crate:
    box: Box
""",
            "Crate",
            "Crate(Box(Order(1)))",
            True,
        ),
        (
            "@dataclass\nclass Box(Generic[U]):\n    one: Model[U]\n",
            "Box[Order]",
            "Box(Model[Order](items=[Order(1)]))",
            True,
        ),
        (alias("Open", "Literal['new']"), "Literal[Open, 'closed']", "'new'", False),
        (
            TS + "@dataclass\nclass Row(Generic[*Ts]):\n    a: tuple[*Ts]\n",
            "Row[int, Order]",
            "Row((1, Order(1)))",
            True,
        ),
        (
            TS + alias("Row", "tuple[*Ts, T]", "Ts", "T"),
            "Row[int, date, Order]",
            "(1, date(2027, 3, 1), Order(1))",
            True,
        ),
    ],
    ids=[
        "json",
        "tree",
        "mutual",
        "in a record",
        "record",
        "self",
        "bound",
        "default",
        "model",
        "literal",
        "row",
        "variadic",
    ],
)
def test_recursive_and_rare_spellings_keep_their_types(source, hint, value, has_order):
    with imported(HEAD + source + shop(hint)) as module:
        given, kind = eval(value, vars(module)), kind_for(module.Shop)
        assert read(module, "field", write(module, "field", given)) == given
        json = to_json(given)
        assert kind.state.codecs["field"].read_json(json) == given
        assert ("Order" in kind.described().shape) == has_order
        with pytest.raises(TypeError, match=r"Shop\.field"):
            write(module, "field", object())


@deferring
async def test_names_that_only_a_type_checker_has_and_methods_named_like_types(start):
    source = """
@dataclass
class Visit:
    date: date | None = None
class Shop(parti.Entity):
    visits: list[Visit] = []
    seen: set = set()
    _prices: Connection | None = None
    async def list(self) -> list[Visit]:
        return self.visits
    async def set(self, days: set[date]) -> None:
        self.visits, self.seen = [*map(Visit, days)], (1,)
    @parti.shared(fan_out=True)
    async def follow(self) -> AsyncIterator[Visit]:
        yield self.visits[0] if self.seen == {1} else None
"""
    with imported(start + HEAD + source) as module:
        async with Sandbox(module.Shop, partitions=1) as sandbox:
            entity, day = sandbox.entity(module.Shop, "a"), module.date(2027, 3, 1)
            await entity.set({day})
            assert await entity.list() == [x async for x in entity.follow()] == [module.Visit(day)]


@deferring
@pytest.mark.parametrize(
    ("source", "place"),
    [
        (shop("list[Connection]"), r"Shop\.field"),
        (shop("int", "    async def put(self, to: Connection): ..."), r"Shop\.put\(to\)"),
        ("@dataclass\nclass Box:\n    pool: Connection\n" + shop("Box"), r"Box\.pool"),
    ],
    ids=["field", "parameter", "record"],
)
def test_an_unresolved_name_is_reported_with_its_class_and_member(start, source, place):
    error = f"{place} .*'Connection'.*TYPE_CHECKING"
    with imported(start + HEAD + source) as module, pytest.raises(NameError, match=error):
        kind_for(module.Shop)


@deferring
async def test_a_class_that_started_in_0_8_starts_with_warnings(start, caplog):
    source = "Pool = TypeAliasType('Pool', 'list[Connection]')\n"
    source += shop("Pool", "    async def rows(self) -> Stream[Connection]:\n        yield")
    with imported(start + HEAD + source) as module:
        async with Sandbox(module.Shop, partitions=1):
            assert "annotation of Shop.field cannot be resolved" in caplog.text
            assert "Shop.rows cannot be called, because the annotation" in caplog.text


def test_the_generic_class_of_the_reference_has_its_plain_shape():
    (source,) = blocks(DOCS / "reference/entity-classes.md", "python")
    with imported(source) as module:
        assert (
            kind_for(module.Shop).described().shape["self"].members["rows"].type
            == "dict[str, Order]"
        )


GENERIC = """
ById = TypeAliasType("ById", dict[date, T], type_params=(T,))
@dataclass
class Holder(Generic[T]):
    part: T
@dataclass
class Line(Holder[Order]):
    {record}
class Base(parti.Entity, Generic[T]):
    field: T | None = None
    entries: parti.Log[T]
    async def put(self, given: T) -> T: ...
class Shop(Base[ById[Line]]):
    {entity}
"""
DECLARED_AGAIN = """field: dict[date, Line] | None = None
    entries: parti.Log[dict[date, Line]]
    async def put(self, given: dict[date, Line]) -> dict[date, Line]:
        return await super().put(given)"""


@pytest.mark.parametrize("place", ["field", "entry", "argument", "result"])
def test_members_that_are_declared_again_have_no_limits_of_generic_annotations(place):
    """A value is converted or refused, its key gets its type, and no name of a class is saved."""
    with imported(HEAD + GENERIC.format(record="pass", entity="pass")) as module:
        rows = {date(2027, 3, 1): module.Line(module.Order(1))}
        assert b"Order" in write(module, place, rows)
        assert read(module, place, write(module, place, {"soon": 1})) == {"soon": 1}
    with imported(HEAD + GENERIC.format(record="part: Order", entity=DECLARED_AGAIN)) as module:
        rows = {date(2027, 3, 1): module.Line(module.Order(1))}
        assert b"Order" not in write(module, place, rows)
        data = write(module, place, {"2027-03-01": module.Line({"rebate": 1})})
        assert read(module, place, data) == rows
        with pytest.raises(TypeError):
            read(module, place, write(module, place, {"soon": 1}))
        kind = kind_for(module.Shop)
        put, entries = kind.methods["put"], kind.entries_of("entries")
        codecs = (kind.state.codecs["field"], entries.value_codec, put.codec(0), put.result)
        assert {type(codec) for codec in codecs} == {Codec}
        assert not kind.keys.hidden


def test_a_value_that_0_8_accepted_is_kept_with_a_warning(caplog):
    base = "class Base(parti.Entity, Generic[T]):\n    field: list[T] = []\n"
    with imported(HEAD + base + "class Shop(Base[int]): ...") as module:
        assert read(module, "field", write(module, "field", ["x"])) == ["x"]
        assert "Shop.field is not as annotated" in caplog.text
        with pytest.raises(TypeError, match="not as annotated"):
            write(module, "field", 7)


def test_a_record_that_0_8_accepted_for_another_keeps_its_class():
    source = "class Base(parti.Entity, Generic[T]):\n    async def put(self, given: T): ...\n"
    with imported(HEAD + source + "class Shop(Base[Order]): ...") as module:
        given = module.Refund(5)
        assert read(module, "argument", write(module, "argument", given)) == given


BASE = """
class Base(parti.Entity, Generic[U]):
    field: U | None = None
    entries: parti.Log[U]
    async def put(self, given: U) -> U: ...
    async def chunks(self) -> Stream[U]:
        yield
"""


@pytest.mark.parametrize("place", ["field", "entry", "argument", "result", "chunk"])
@pytest.mark.parametrize(
    ("hint", "value"),
    [("Order", {"rebate": 3}), ("Order", {"rebate": 3, "note": "x"}), ("date", "2027-03-01")],
)
def test_a_dict_or_a_text_keeps_its_type_as_in_0_8(hint, value, place, caplog):
    with imported(HEAD + BASE + f"class Shop(Base[{hint}]): ...") as module:
        assert read(module, place, write(module, place, value)) == value
        assert "is not as annotated, and is kept" in caplog.text


@pytest.mark.parametrize("place", UNTYPED_PLACES)
@pytest.mark.parametrize("hint", ["Order", "Row"])
def test_a_plain_form_gets_its_annotated_type_only_if_nothing_is_lost(hint, place):
    with imported(HEAD + BASE + f"class Shop(Base[{hint}]): ...") as module:
        fitting, larger = {"rebate": 3}, {"rebate": 3, "note": "x"}
        assert read(module, place, write(module, place, fitting)) == vars(module)[hint](rebate=3)
        assert read(module, place, write(module, place, larger)) == larger


@pytest.mark.parametrize("hint", ["Order", "Row"])
def test_a_dict_is_sent_in_a_form_that_a_host_accepts(hint):
    with imported(HEAD + BASE + f"class Shop(Base[{hint}]): ...") as module:
        _, _, exact, _ = kind_for(module.Shop).methods["put"].write([{"rebate": 3, "a": 1}], {})
        assert not exact


def test_a_record_that_no_annotation_names_keeps_what_0_8_kept():
    source = "@dataclass\nclass Book(Page[Order]): ...\n" + shop("typing.Any")
    with imported(HEAD + source) as module:
        book = module.Book([{"rebate": 3, "note": "x"}])
        assert read(module, "field", write(module, "field", book)) == book


def test_a_generic_model_outlasts_the_spelling_with_its_type_variable():
    value = "Model[datetime](items=[datetime(2027, 3, 1, tzinfo=ZoneInfo('Europe/Berlin'))])"
    source = "Pages = TypeAliasType('Pages', list[Model[U]], type_params=(U,))\n"
    with imported(HEAD + source + shop("Pages[datetime] | Color")) as module:
        data = write(module, "field", [eval(value, vars(module))])
    with imported(HEAD + shop("list[Model[datetime]] | Color")) as module:
        assert repr(read(module, "field", data)) == repr([eval(value, vars(module))])


def test_a_bare_generic_model_is_converted_with_a_warning(caplog):
    with imported(HEAD + shop("Model[Order]")) as module:
        found = read(module, "field", write(module, "field", module.Model(items=[])))
        assert type(found) is module.Model[module.Order]
        assert "converted from Model to Model[Order]" in caplog.text


def test_the_shapes_see_the_extra_items_of_a_typed_dict(tmp_path):
    source = HEAD + "class Open(TypedDict, Generic[T], extra_items=T): ...\n"
    source += "class Orders(Open[Order]): ...\n" + shop("Orders")
    with imported(source) as module:
        record_as_0_8(file := tmp_path / "shapes.json", module.Shop)
        check_shapes(file, module.Shop)
        check_shapes(file, module.Shop, record=True)
    renamed = source.replace("rebate", "discount")
    with imported(renamed) as module, pytest.raises(TypeError, match=r"Order\.rebate is gone"):
        check_shapes(file, module.Shop)


async def test_a_method_that_yields_can_raise_a_frozen_error():
    source = "@dataclass(frozen=True)\nclass Full(parti.EntityError):\n    seats: int\n"
    source += shop(
        "int | None", "    async def rows(self):\n        yield 1\n        raise Full(3)"
    )
    with imported(HEAD + source) as module:
        async with Sandbox(module.Shop, partitions=1) as sandbox:
            with pytest.raises(module.Full) as raised:
                _ = [x async for x in sandbox.entity(module.Shop, "a").rows()]
        assert raised.value.seats == 3


@pytest.mark.parametrize(("recorded", "findings"), [(["Shop"], []), (["Base"], ["Shop"])])
def test_check_does_not_ask_for_the_shape_of_a_generic_base(recorded, findings, tmp_path):
    with imported(HEAD + BASE + "class Shop(Base[Order]): ...") as module:
        check_shapes(
            file := tmp_path / "shapes.json", *map(vars(module).get, recorded), record=True
        )
        (run := DryRun(module, print)).compare_shapes(file)
        assert re.findall(r"shape of (\w+)", "".join(run.report())) == findings


def test_0_8_does_not_take_a_hidden_class_for_the_only_one_that_it_sees():
    source = BY_ID + "@dataclass\nclass Gift(Refund):\n    orders: ById[Order]\n" + shop("Refund")
    with imported(HEAD + source) as module:
        gift = module.Gift(5, {"a": module.Order(1)})
        data = write(module, "field", gift)
        assert read(module, "field", data) == gift
        assert b"Order\xc2" in data  # its name, and that it is not the only class


def test_a_slot_that_cannot_be_sent_does_not_stop_its_error(caplog):
    source = "@dataclass(slots=True)\nclass Declined(parti.EntityError):\n    detail: int\n"
    source += "    lock: object = object()\n    def __post_init__(self): self.args = ()\n"
    with imported(HEAD + source + shop("int")) as module:
        assert read(module, "error", write(module, "error", 7)) == 7
        assert "the attribute lock of Declined cannot be sent" in caplog.text


def test_a_generic_error_can_be_raised_with_its_argument():
    source = "@dataclass\nclass Full(parti.EntityError, Generic[T]):\n    detail: T\n"
    with imported(HEAD + source + "Declined = Full[Order]\n" + shop("int")) as module:
        assert read(module, "error", write(module, "error", module.Order(1))) == module.Order(1)


def record_as_0_8(file, cls):
    recorded, kind = Recorded(file), kind_for(cls)
    with as_release_0_8():
        recorded.add(kind.name, {x.version: x.described() for x in kind.history})
        recorded.unsaved[kind.name] = {x.version: release_check.shape_of(x) for x in kind.history}
    recorded.write()


def test_a_file_of_0_8_passes_with_a_warning_until_it_is_recorded_again(tmp_path, caplog):
    file = tmp_path / "shapes.json"
    source = HEAD + BY_ID + shop("ById[Order]", "    async def get(self) -> ById[Seat]: ...")
    with imported(source) as module:
        record_as_0_8(file, module.Shop)
        before = file.read_text()
        assert "Order" not in before
        check_shapes(file, module.Shop)
        assert "record it once more" in caplog.text
        assert file.read_text() == before
        check_shapes(file, module.Shop, record=True)
        caplog.clear()
        warn_once.cache_clear()
        check_shapes(file, module.Shop)
        assert not caplog.text
    for old, new, error in (
        ("rebate", "discount", r"Order\.rebate is gone"),
        ("row:", "line:", r"result of Shop\.get"),
        ("ById[Order]", "ById[Refund]", r"was dict\[str, Order\]"),
    ):
        with imported(source.replace(old, new)) as module, pytest.raises(TypeError, match=error):
            check_shapes(file, module.Shop)


def second_version(old, hint, more=""):
    head = "import spelled_shop_v1 as v1\nclass Shop(parti.Entity, previous=v1.Shop):\n"
    return f"{old}{head}    version = 2\n    field: {hint} = None\n{more}\n"


async def test_a_function_that_0_8_did_not_miss_stops_the_test_but_no_first_worker(
    tmp_path, caplog
):
    file, start = tmp_path / "shapes.json", HEAD + BY_ID
    later = second_version(start.replace("rebate", "discount"), "ById[Order] | None")
    with imported(start + shop("ById[Order] | None"), "spelled_shop_v1"), imported(later) as module:
        with pytest.raises(TypeError, match=r"needs `parti.converts`.*Order\.rebate is gone"):
            check_shapes(file, module.Shop, record=True)
        async with Sandbox(module.Shop, partitions=1):
            assert "Order.rebate is gone" in caplog.text
        record_as_0_8(file, module.Shop)
        check_shapes(file, module.Shop)


@pytest.mark.slow
@pytest.mark.parametrize("has_run", [False, True])
async def test_only_a_version_that_has_run_may_lack_such_a_function(store, has_run):
    start, fill = HEAD + BY_ID, "    async def fill(self) -> None: self.field = {'a': Order(30)}"
    later = second_version(start.replace("rebate", "discount"), "ById[Order] | None", fill)
    earlier = start + shop("ById[Order] | None", fill)
    with imported(earlier, "spelled_shop_v1") as old, imported(later) as new:
        first = new.Shop if has_run else old.Shop
        async with Sandbox(first, store=store, partitions=1) as box:
            await box.entity(first, "k").fill()
            refusal = pytest.raises(TypeError, match=r"Order\.rebate is gone")
            with contextlib.nullcontext() if has_run else refusal:
                await box.restart(new.Shop)


def test_a_function_converts_what_lies_behind_an_alias():
    function = "@parti.converts(Shop)\ndef convert(old: v1.Order, new: Order) -> None:\n"
    function += "    new.discount = old.rebate"
    start = HEAD + BY_ID
    later = second_version(start.replace("rebate", "discount"), "ById[Order]", function)
    with imported(start + shop("ById[Order]"), "spelled_shop_v1") as old, imported(later) as new:
        data = write(old, "field", {"a": old.Order(30)})
        assert read(new, "field", data) == {"a": new.Order(30)}
        assert not kind_for(new.Shop).step.incomplete


def test_a_function_need_not_assign_what_0_8_kept():
    function = "@parti.converts(Shop)\ndef convert(old: v1.Shop, new: Shop) -> None: ..."
    start = HEAD + BY_ID
    later = second_version(start, "ById[float]", function)
    with imported(start + shop("ById[int]"), "spelled_shop_v1") as old, imported(later) as new:
        assert repr(read(new, "field", write(old, "field", {"a": 1}))) == "{'a': 1.0}"


def test_calls_keep_the_version_numbers_of_0_8(tmp_path):
    start, put = HEAD + BY_ID, "    async def put(self, given: ById[Color]) -> None: ..."
    later = second_version(start.replace('"red"', '"crimson"'), "int", put)
    with imported(start + shop("int", put), "spelled_shop_v1"), imported(later) as module:
        assert kind_for(module.Shop).methods["put"].since == 0
        with pytest.raises(TypeError, match=r"Shop\.put needs a `parti.converts` function"):
            check_shapes(tmp_path / "shapes.json", module.Shop, record=True)
