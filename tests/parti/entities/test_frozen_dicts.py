"""Mappings that are no dicts keep the types and time zones of their items."""

import builtins
import sys
from collections import ChainMap, OrderedDict, UserDict, UserList, defaultdict
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from types import MappingProxyType
from typing import Any
from zoneinfo import ZoneInfo

import attrs
import pytest
from pydantic import PositiveInt

import parti
from parti.entities._model.constraints import Constraints
from parti.entities._model.kinds import kind_for
from parti.entities._model.values.codec import Codec
from parti.entities._model.values.compare import same
from parti.entities.testing import Sandbox
from tests.parti.entities.round_trips import edited, loaded, pack, saved, unpack

needs_3_15 = pytest.mark.skipif(sys.version_info < (3, 15), reason="frozendict needs Python 3.15")
frozen = getattr(builtins, "frozendict", dict)
OPENS = datetime(2030, 3, 25, 9, tzinfo=ZoneInfo("Europe/Berlin"))


@dataclass
class Day:
    opens: datetime = OPENS


@dataclass
class Holiday(Day):
    name: str = "Easter"


class Hours(frozen):
    pass


@needs_3_15
@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (frozen[str, int], frozen(tea=3)),
        (frozen[str, datetime], frozen(a=OPENS)),
        (frozen[datetime, int], frozen({OPENS: 1})),
        (frozen[str, Day], frozen(a=Holiday())),
        (frozen[str, Any], frozen(a=(1, True), b=frozen(c=OPENS))),
        (frozen[str, Day | Holiday] | None, frozen(a=Day())),
        (list[frozen[str, list[datetime]]], [frozen(a=[OPENS])]),
        (set[frozen[str, datetime]], {frozen(a=OPENS)} if frozen is not dict else None),
        (Mapping[str, datetime], frozen(a=OPENS)),
        (Any, frozen({1: OPENS})),
        (Any, Hours(a=OPENS)),
    ],
)
def test_a_frozendict_comes_back_unchanged(hint, value):
    assert repr(loaded(hint, saved(hint, value))) == repr(value)
    codec = Codec(hint, "it")
    assert repr(codec.receive(*codec.send(value, checked=True), msgpack=True)) == repr(value)


@needs_3_15
def test_a_frozendict_of_plain_values_is_saved_as_a_map():
    assert unpack(saved(frozen[str, int], frozen(tea=3))) == {"value": {"tea": 3}}


@pytest.mark.parametrize(
    ("given", "annotated"),
    [(dict, frozen), (frozen, dict), (dict, OrderedDict), (dict, defaultdict)],
)
def test_a_conversion_to_another_class_of_dict_keeps_the_items(given, annotated):
    hint = annotated[str, tuple[Day, ...]]
    value = loaded(hint, saved(hint, given(a=(Holiday(),), b=[])))
    assert (type(value), repr([*value.values()])) == (annotated, repr([(Holiday(),), ()]))


@needs_3_15
def test_the_items_of_a_frozendict_are_converted_and_checked():
    hint = frozen[str, list[int]]
    assert loaded(hint, saved(hint, frozen(a=(1,)))) == frozen(a=[1])
    with pytest.raises(TypeError, match="cannot have 0"):
        Constraints("it", frozen[str, PositiveInt], None).check(frozen(a=0))


@needs_3_15
def test_a_record_in_a_frozendict_keeps_its_unknown_field():
    day = {"opens": OPENS.astimezone(UTC), "note": "new"}
    after = edited(frozen[str, Day], pack({"value": {"a": day}}), lambda _: None)
    assert unpack(after) == {"value": {"a": day}}


@needs_3_15
def test_a_frozendict_is_converted_to_a_new_version():
    class Old(parti.Entity, name="Shop"):
        days: frozen[str, Day] = frozen(a=Day())

    class Shop(parti.Entity, previous=Old):
        version = 2
        days: frozen[str, Day] = frozen()

    kind = kind_for(Shop)
    state, _ = kind.restored(1, kind_for(Old).initial())
    assert repr(kind.state.decode(state)) == repr({"days": frozen(a=Day())})


@needs_3_15
@pytest.mark.slow
async def test_a_large_frozendict_survives_turns_on_its_kept_copy():
    class Shop(parti.Entity):
        days: frozen[int, Day] = frozen()
        _prices = frozen(tea=3)

        async def add(self, count: int) -> frozen[int, Day]:
            self.days |= {len(self.days) + at: Day() for at in range(count)}
            return self.days

    async with Sandbox(Shop, partitions=1) as box:
        for count in (200, 1, 1):
            await box.entity(Shop, "a").add(count)
        await box.restart()
        days = await box.entity(Shop, "a").add(0)
    assert repr(days) == repr(frozen({at: Day() for at in range(202)}))


@pytest.mark.skipif(sys.version_info >= (3, 15), reason="this Python has frozendict")
def test_an_older_python_names_the_version_that_a_saved_frozendict_needs():
    with pytest.raises(TypeError, match=r"frozendict.*3\.15"):
        Codec(Any, "it").read_exact(pack({"t": "frozendict", "v": {}}))


@pytest.mark.parametrize("cls", [frozen, UserDict, ChainMap, MappingProxyType, UserList])
def test_equal_containers_differ_by_the_zones_of_their_items(cls):
    def holding(moment):
        return cls([moment] if cls is UserList else {"a": moment})

    assert same(holding(OPENS), holding(OPENS))
    assert not same(holding(OPENS), holding(OPENS.astimezone(UTC)))


@pytest.mark.parametrize("decorator", [attrs.frozen, dataclass(frozen=True)])
def test_a_frozen_record_with_a_list_may_occur_twice(decorator):
    week = decorator(type("Week", (), {"__annotations__": {"days": list[datetime]}}))
    one = week([OPENS])
    assert repr(loaded(list[week], saved(list[week], [one, one]))) == repr([one, one])
