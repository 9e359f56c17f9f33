"""The shortcuts for many records change no result, order, saved byte or error."""

import contextlib
import copy
import dataclasses
import itertools
import random
from datetime import UTC, datetime
from decimal import Decimal
from typing import Annotated, Any, Literal, NamedTuple, TypedDict

import msgspec
import pydantic
import pytest
from pydantic import NegativeInt, PositiveInt
from xxhash import xxh3_64_digest

import parti
from parti.entities._model import digests, state
from parti.entities._model.constraints import Constraints
from parti.entities._model.kinds import kind_for
from parti.entities._model.newer_attributes import unset_among
from parti.entities._model.unknown_fields import UnknownFields
from parti.entities._model.values import codec, compare, decoding, owners, records
from parti.entities._model.values.annotations import spelled
from parti.entities._model.values.located import in_plain, objects_in
from parti.entities._model.values.ordinary import check_of
from parti.entities._model.values.plain import pack, unpack
from tests.parti.entities import generated
from tests.parti.entities.generated import ZONES, Generator, Shape, described
from tests.support.seeds import chosen_seeds

pytestmark = [
    pytest.mark.slow_cases,
    pytest.mark.seeded,
    pytest.mark.filterwarnings("ignore:Pydantic serializer warnings"),
    pytest.mark.parametrize("seed", chosen_seeds(3, new=20)),
]
NOON = datetime(2027, 3, 1, 12, tzinfo=UTC)
ODD = [None, True, 0, 1, -1, 2.5, "a", "z", "1", b"a", [], [0], {}, {"one": 0}, NOON]
NUMBERS = itertools.count()


@contextlib.contextmanager
def without_shortcuts():
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(compare, "COLUMN_ITEMS_MIN", 1 << 30)
        for module in (state, codec):
            patch.setattr(module, "check_of", lambda *_, **__: None)
        for name in ("_has_fixed_places", "_encodes_only_fields"):
            patch.setattr(owners, name, lambda _: False)
        patch.setattr(records, "names_in_dict", lambda _: None)
        yield


@pytest.fixture(autouse=True)
def _short_columns(monkeypatch):
    monkeypatch.setattr(compare, "COLUMN_ITEMS_MIN", 2)


def outcome(function, *arguments):
    try:
        return function(*arguments)
    except Exception as error:  # noqa: BLE001 - it is compared
        return f"{type(error).__name__}: {error}"


def agreed(function, *arguments):
    """Return the result or the error of a function, which must be the same without shortcuts."""
    quick = outcome(function, *arguments)
    with without_shortcuts():
        assert quick == outcome(function, *arguments), arguments
    return quick


def record(fields, name="", **options):
    cls = dataclasses.make_dataclass(name or f"Record{next(NUMBERS)}", fields, **options)
    return cls if name else generated._published(cls)


def kind(hint, name="Kind", **options):
    body = {"__annotations__": {"items": hint, "count": int}, "items": [], "count": 0}
    if options:
        body["version"] = 2
    return kind_for(type(name, (parti.Entity,), body, **options))


def damaged(tree, draw, rate):
    """Return a decoded plain form in which some parts are replaced, removed, added or reordered."""
    if draw.random() < rate:
        return draw.choice(ODD)
    if isinstance(tree, list):
        return [damaged(x, draw, rate) for x in tree if draw.random() >= rate]
    if not isinstance(tree, dict):
        return tree
    items = [(x, damaged(y, draw, rate)) for x, y in tree.items() if draw.random() >= rate]
    if draw.random() < rate:
        items = [("newer", 1), *reversed(items)]
    return dict(items)


def unset_names(value):
    return unset_among([*objects_in(value)])


def walks(value, tree):
    pairs = ([*in_plain(value, tree, saved=saved)] for saved in (False, True))
    places = [[(id(owner), id(node)) for owner, node in found] for found in pairs]
    return [*map(id, objects_in(value))], places, unset_names(value)


def test_objects_and_their_maps_are_found_in_the_same_order(seed):
    found = []
    for number in range(60):
        generator = Generator(seed * 60 + number)
        shapes = [generator.shape(1 + number % 3) for _ in range(1 + number % 2)]
        value = [generator.random.choice(shapes).value() for _ in range(6)]
        with contextlib.suppress(TypeError, ValueError, OverflowError):  # it has no plain form
            for rate in (0, 0.05):
                tree = damaged(unpack(pack(value)), generator.random, rate)
                found.append(agreed(walks, value, tree))
    assert sum(len(one[0]) > 6 for one in found) > 10


@dataclasses.dataclass(frozen=True)
class Tag:
    n: int


class Reversed(pydantic.BaseModel):
    tags: list[Tag]

    @pydantic.field_serializer("tags")
    def _reverse(self, tags: list[Tag]) -> list[Tag]:
        return tags[::-1]


def test_rearranged_maps_are_found_by_their_content(seed):
    tags = [Tag(n) for n in random.Random(seed).sample(range(99), 3)]
    for one in (frozenset(tags), Reversed(tags=tags), pydantic.RootModel[list[Tag]](tags)):
        value = [copy.copy(one), copy.deepcopy(one)]
        tree = [x[::-1] if type(x) is list else x for x in unpack(pack(value))]
        assert len(agreed(walks, value, tree)[1][1]) >= 6
    value = [dict.fromkeys(tags), dict.fromkeys(tags)]
    assert len(agreed(walks, value, unpack(pack(value)))[0]) == 8


def test_the_same_fields_have_their_defaults_throughout(seed):
    draw, found = random.Random(seed), set()
    defaults = [0, 0.0, float("nan"), "", Decimal("1.0"), NOON, (), None]
    others = [False, -0.0, Decimal("1.00"), NOON.astimezone(ZONES[3]), []]
    for default in defaults * 4:
        cls = record([("one", Any, default)])
        value = [cls(unpack(pack(default)) if draw.random() < 0.1 else default) for _ in range(5)]
        value.insert(draw.randrange(5), cls(draw.choice([default] * 4 + others)))
        expected = {"one"} if all(compare.same(x.one, default) for x in value) else set()
        assert agreed(unset_names, value) == expected
        found.add(len(expected))
    assert found == {0, 1}


def count_hook(one):
    records.assign(one, "calls", one.calls + 1)


def without_key(tree, key):
    if isinstance(tree, dict):
        return {x: without_key(y, key) for x, y in tree.items() if x != key}
    return [without_key(x, key) for x in tree] if isinstance(tree, list) else tree


def simple_shape(generator, depth):
    """Return a shape of dataclasses, often with unions of them."""
    draw = generator.random
    if depth == 0:
        return draw.choice([generator.leaf(), generator.leaf(), *special_leaves(draw)])

    def member():
        names = draw.choice([["one"], ["one", "two"], ["one", "two"], ["two", "one", "three"]])
        parts = [simple_shape(generator, draw.randrange(depth)) for _ in names]
        fields = [(name, part.hint) for name, part in zip(names, parts, strict=True)]
        hooks = {"__post_init__": count_hook} if draw.random() < 0.1 else {}
        options = {x: draw.random() < 0.3 for x in ("frozen", "slots")}
        cls = record([*fields, ("calls", int, 0)], namespace=hooks, **options)
        return Shape(cls, lambda: cls(*(part.value() for part in parts)))

    one, two = member(), member()
    return draw.choice(
        [
            one,
            generator.either(one.hint | None, one.value, lambda: None),
            *[generator.either(one.hint | two.hint, one.value, two.value)] * 2,
            Shape(list[one.hint], lambda: generator.several(one)),
        ]
    )


def special_leaves(draw):
    cases = [
        (Literal["a", "b"], ["a", "b"]),
        (Literal["a", "z"] | int | None, ["a", "z", 1, None]),
        (Literal["a", 1], ["a", 1]),
        (PositiveInt | None, [1, None]),
        (Annotated[int | None, "a note"], [1, None]),
        (Annotated[Annotated[int, msgspec.Meta(gt=0)] | str, "a note"], [1, "a"]),
        (Annotated[int | None, msgspec.Meta(gt=1)], [2, 1, None]),
        (Annotated[Any, "a note"], [1, [1]]),
        (Annotated[list[int], "a note"], [[], [1]]),
        (int | Decimal, [1, Decimal(1)]),
        (Any, [1, {"a": [1]}]),
    ]
    return [Shape(x, lambda y=y: copy.deepcopy(draw.choice(y))) for x, y in draw.sample(cases, 3)]


def test_unions_of_records_are_decoded_alike(seed):
    found = []
    for number in range(50):
        generator = Generator(seed * 50 + number)
        item, draw = simple_shape(generator, 1 + number % 3), generator.random
        items = [item.value() for _ in range(12)]
        for rate in (0, 0.01):
            hint, value = draw.choice(
                [(list[item.hint], items), (dict[int, item.hint], dict(enumerate(items)))]
            )
            tree = damaged(unpack(pack(value)), draw, rate)
            tree = without_key(tree, draw.choice(["", "", "calls", "two"]))
            found.append(agreed(lambda x, y: described(decoding.build(x, y)), tree, hint))
    assert {*map(type, found)} == {tuple, str}


def change(items, draw):
    """Edit, move, share, replace or damage one of the records in a list."""
    objects = [x for x in objects_in(items) if not isinstance(x, dict)]
    at, how = draw.randrange(len(items)), draw.choice("cdeeemnrs")
    if how in "de" and objects:
        one = draw.choice(objects)
        name = draw.choice([*records.fields(type(one))])
        if how == "e":
            records.assign(one, name, copy.deepcopy(draw.choice(ODD)))
        else:
            with contextlib.suppress(AttributeError):
                object.__delattr__(one, name)
    elif how in "cs":
        with contextlib.suppress(AttributeError):  # a frozen record has lost a field
            items[at] = copy.deepcopy(items[at]) if how == "c" else items[0]
    elif how == "m":
        items.append(items.pop(at))
    elif how == "r":
        items.reverse()


def saved_and_sent(hint, items):
    own, values = kind(hint).state, {"items": copy.deepcopy(items), "count": 0}
    sent = outcome(lambda: own.codecs["items"].send(values["items"], checked=True))
    return sent, described(own.decode(data := own.encode(values))), data


def test_slots_literals_and_annotated_types_are_saved_and_sent_alike(seed):
    found = []
    for number in range(40):
        generator = Generator(seed * 40 + number)
        leaf, draw = generator.random.choice(special_leaves(generator.random)), generator.random
        cls = record([("one", leaf.hint)], slots=number % 2 == 0, frozen=number % 3 == 0)
        items = [cls(leaf.value()) for _ in range(3)]
        for _ in range(3):
            found.append(agreed(saved_and_sent, list[cls], items))
            change(items, draw)
    assert {*map(type, found)} == {tuple, str}


@dataclasses.dataclass
class Tree:
    n: PositiveInt
    children: list[Tree]


@dataclasses.dataclass
class Subtree(Tree):
    m: NegativeInt


@pydantic.dataclasses.dataclass
class Validated:
    n: Annotated[int, pydantic.Field(gt=0), pydantic.AfterValidator(lambda n: n + 1)]


class Row(TypedDict, total=False):
    n: PositiveInt


class Pair(NamedTuple):
    n: PositiveInt
    m: int


def constrained(draw, depth):
    def n():
        return 0 if draw.random() < 0.02 else 1

    def validated():
        (found := Validated(1)).n = n()
        return found

    if depth == 0:
        return draw.choice(
            [
                Shape(PositiveInt | None, lambda: draw.choice([n(), None])),
                Shape(PositiveInt | NegativeInt | str, lambda: draw.choice([n(), n(), -1, "a"])),
                Shape(Tree, lambda: Tree(1, [Tree(n(), []), Subtree(1, [], -n())])),
                Shape(Validated, validated),
                Shape(Row, lambda: draw.choice([{"n": n()}, {}])),
                Shape(Pair, lambda: Pair(n(), 0)),
                Shape(dict[PositiveInt, int], lambda: {n(): 0}),
            ]
        )
    hint, value = constrained(draw, depth - 1)
    cls = record([("plain", int), ("one", hint)])
    return draw.choice(
        [
            Shape(
                Annotated[list[hint], pydantic.Field(min_length=2)], lambda: [value()] * (1 + n())
            ),
            Shape(dict[str, hint], lambda: {"a": value(), "b": value()}),
            Shape(tuple[int, hint], lambda: (0, value())),
            Shape(cls | None, lambda: cls(0, value())),
        ]
    )


def test_the_same_violation_of_a_constraint_is_named(seed):
    draw, found = random.Random(seed), []
    for number in range(30):
        hint, value = constrained(draw, number % 3)
        constraints = Constraints("it", spelled(list[hint]).plain, None)
        for _ in range(8):
            before, now = ([value() for _ in range(8)] for _ in range(2))
            found.append(agreed(constraints.check, now, lambda before=before: before))
    assert {*map(type, found)} == {type(None), str}


def test_a_cycle_does_not_multiply_the_columns(seed):
    root = Tree(1, [])
    root.children += [Tree(1, root.children) for _ in range(100 + seed % 10)]
    assert "RecursionError" in outcome(lambda: [*objects_in(root)])
    assert isinstance(outcome(Constraints("it", spelled(Tree).plain, None).check, root), str)


def releases(generator):
    """Return the annotations of two releases, and values of the second, which has more fields."""
    draw, leaf = generator.random, generator.leaf()
    options = {x: draw.random() < 0.3 for x in ("frozen", "slots")} | {"kw_only": True}
    box = draw.choice([list, list, frozenset if options["frozen"] else list, tuple])
    classes = []
    for more in ([], [("newer", int, 0)]):
        part = record([("size", int), *more], "Part", module=__name__, **options)
        parts = tuple[part, ...] if box is tuple else box[part]
        fields = [("one", leaf.hint), *more, ("parts", parts), ("spare", part | None)]
        classes.append((record(fields, "Line", module=__name__, **options), part))

    def lines(line, part, **more):
        def new_part():
            return part(size=draw.randrange(3), **{x: draw.randrange(2) for x in more})

        return [
            line(
                one=leaf.value(),
                parts=box(new_part() for _ in range(draw.randrange(3))),
                spare=draw.choice([None, new_part()]),
                **more,
            )
            for _ in range(5)
        ]

    return *(list[x] for x, _ in classes), lines(*classes[0]), lines(*classes[1], newer=1)


def with_mixed_keys(tree, draw):
    """Return a decoded plain form in which neighbours have different unknown fields."""
    if not isinstance(tree, dict):
        return [with_mixed_keys(x, draw) for x in tree] if isinstance(tree, list) else tree
    names = {"newer": draw.choice(["newer", "newer", "newer too"])}
    return {names.get(x, x): with_mixed_keys(y, draw) for x, y in tree.items()}


def turns_after_a_rollback(hint, data, seed):
    draw, old, found = random.Random(seed), kind(hint), []
    before, unknown = old.restored(1, data)
    for _ in range(4):
        values = old.state.decode(before)
        carried = UnknownFields(old.state, values, before, unknown, lambda _, __, x: x == 0)
        change(values["items"], draw)
        try:
            after = old.state.encode(values)
            data, unknown = carried.saved_form(values, after)
            before = after
            found.append(data)
        except TypeError as error:
            found.append((str(error), getattr(error, "saved", None)))
    return found


def test_turns_after_a_rollback_save_and_refuse_the_same(seed, monkeypatch):
    found = []
    for number in range(25):
        old, _, _, items = releases(Generator(seed * 25 + number))
        classes = (x.cls for _, choices in records.places(old) for x in choices)
        for cls in filter(records.is_record, classes):  # an exact form imports them
            monkeypatch.setitem(globals(), cls.__name__, cls)
        tree = with_mixed_keys(unpack(pack(items)), random.Random(number))
        data = pack({"items": tree, "count": 0})
        found += agreed(turns_after_a_rollback, old, data, number)
    assert {*map(type, found)} == {bytes, tuple}
    assert all(b"newer" in x for x in found if type(x) is bytes)


def test_records_with_other_fields_are_loaded_alike(seed):
    found = []
    for number in range(40):
        generator = Generator(seed * 40 + number)
        item = simple_shape(generator, 1 + number % 3)
        tree = unpack(pack([item.value() for _ in range(6)]))
        tree = without_key(damaged(tree, generator.random, 0.01), "calls")
        data = pack({"items": tree, "count": 0})
        found.append(agreed(lambda x, y: kind(x).restored(1, y), list[item.hint], data))
    assert {*map(type, found)} == {tuple, str}


@dataclasses.dataclass
class Counted:
    n: int


@dataclasses.dataclass
class Hooked(Counted):
    def __post_init__(self):
        pass


def test_only_a_value_with_proven_types_has_its_scalars_skipped(seed):
    value = [Counted({"n": seed}), Counted({})]
    for hint, exact, count in ((Counted, b"", 2), (Counted, b"form", 4), (Hooked, b"", 4)):
        typed = owners.is_typed(kind(list[hint]).state.codecs["items"], codec.Forms(b"", exact))
        assert len([*objects_in(value, typed=typed)]) == count


def single_hash_of_0_15(value):
    def without(node):
        if isinstance(node, dict):
            return {key: without(part) for key, part in node.items() if key not in names}
        return [*map(without, node)] if isinstance(node, list) else node

    classes, names = sorted({type(x).__name__ for x in objects_in(value)}), unset_names(value)
    data = pack(classes) + pack(without(unpack(digests._pack_sorted(value))))
    return xxh3_64_digest(pack({"it": data}))


def test_the_hash_for_0_15_lacks_unset_fields_at_every_depth(seed):
    found = []
    for number in range(40):
        item = simple_shape(Generator(seed * 40 + number), 1 + number % 3)
        value = {"a": [item.value() for _ in range(4)]}
        own = outcome(digests.one_hash, {"it": (value, records.MISSING)}, frozenset({"it"}))
        assert own == outcome(single_hash_of_0_15, value)
        found.append(type(own) is bytes and "calls" in unset_names(value))
    assert sum(found) > 10


@dataclasses.dataclass
class Placed:
    pair: Pair


def test_unknown_data_outside_of_records_is_not_taken_for_their_fields(seed):
    own = kind(list[Placed]).state.codecs["items"]
    for more, is_owned in (([], True), ([seed], False)):
        value, found = [Placed(Pair(1, 2))], owners.Owners()
        saved = codec.Forms(pack([{"pair": [1, 2, *more], "newer": 1}]))
        found.add(value)
        assert found.note(own, value, saved, pack(value)) == is_owned


def test_no_shortcut_skips_a_constraint_of_msgspec(seed):
    above = msgspec.Meta(gt=seed)
    for hint in (Annotated[int | None, above], Annotated[int, above] | None):
        assert check_of([hint]) is None


def test_a_conversion_gives_the_same_records(seed):
    for number in range(4):
        generator = Generator(seed * 4 + number)
        old, new, items, _ = releases(generator)
        previous = kind(old)
        if hasattr(items[1], "__dict__"):
            vars(items[1])["note"] = [number]

        def converted(previous=previous, new=new, items=items):
            result = kind(new, previous=previous.cls).step.conversion.convert(items)
            assert not {*map(id, objects_in(result))} & {*map(id, objects_in(items))}
            return described(result), [described(records.attributes(x)) for x in result]

        assert "newer" in repr(agreed(converted)[1])
