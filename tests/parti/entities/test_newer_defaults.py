"""Older code may replace an object whose newer fields have their defaults, and no other."""

import contextlib
import dataclasses
import json
from dataclasses import make_dataclass
from datetime import date
from decimal import Decimal
from typing import Any

import attrs
import msgspec
import pydantic
import pytest

import parti
from parti.entities.stores.sqlite import MemoryStore
from parti.entities.testing import Sandbox
from tests.parti.entities.evolution import WaitsError, impatient
from tests.support.waiting import until

pytestmark = pytest.mark.slow
UNSET = object()


def factory(function):
    return dataclasses.field(default_factory=function)


def dataclass(name, fields):
    return make_dataclass(name, fields, kw_only=True)


def model(name, fields):
    return pydantic.create_model(name, **{x: (hint, default) for x, hint, default in fields})


def attrs_class(name, fields):
    return attrs.make_class(name, {x: attrs.field(type=y, default=z) for x, y, z in fields})


def sensor(*added, make=dataclass, name="Reading", value=UNSET, kind="Sensor"):
    """Return a release. `added` is the annotation and default of a field, and `value` sets it."""
    cls = make(name, [("n", Any, 0), *([("added", *added)] if added else [])])

    class Sensor(parti.Entity, name=kind):
        recent: list[cls] = []

        async def fill(self, *, is_exact: bool) -> None:
            given = {} if value is UNSET else {"added": value}
            self.recent = [cls(n=Decimal(1) if is_exact else 1, **given), cls(n=2, **given)]

        async def shift(self) -> None:
            self.recent = [*self.recent[1:], cls(n=3)]

        async def numbers(self) -> list[int]:
            return [int(x.n) for x in self.recent]

    return Sensor


async def waits(box, old):
    with contextlib.suppress(WaitsError):
        await impatient(box, old).shift()
    numbers = await box.entity(old, "k").numbers()
    assert numbers in ([1, 2], [2, 3])
    return numbers == [1, 2]


Part = dataclass("Part", [("size", int, 1)])
SECRET = pydantic.SecretStr
# The newer field, the options of its release, and whether replacing its object must wait.
CASES = {
    "Empty": ((str, ""), {}, False),
    "Text": ((str, "mail"), {}, False),
    "SetToDefault": ((str, "mail"), {"value": "mail"}, False),
    "Float": ((float, 0), {}, False),
    "Decimal": ((Decimal, Decimal("1.5")), {}, False),
    "List": ((list[str], factory(list)), {}, False),
    "Literal": ((list[str], factory(lambda: ["a"])), {}, False),
    "Record": ((Part, factory(Part)), {}, False),
    "Model": ((int | None, None), {"make": model}, False),
    "Alias": ((int, pydantic.Field(5, alias="Added")), {"make": model}, False),
    "Attrs": ((bool, True), {"make": attrs_class}, False),
    "Struct": ((int, 5), {"make": msgspec.defstruct}, False),
    "RenamedClass": ((str, ""), {"name": "Sample"}, False),
    "Set": ((str, ""), {"value": "x"}, True),
    "SetToEmpty": ((str, "mail"), {"value": ""}, True),
    "SetToFalse": ((bool, True), {"value": False}, True),
    "ZeroForNone": ((int | None, None), {"value": 0}, True),
    "FalseForZero": ((Any, 0), {"value": False}, True),
    "SetRecord": ((Part, factory(Part)), {"value": Part(size=2)}, True),
    "Computed": ((date, factory(date.today)), {}, True),
    "Secret": ((SECRET, SECRET("a")), {"make": model, "value": SECRET("b")}, True),
    "RenamedAndSet": ((str, ""), {"name": "Sample", "value": "x"}, True),
}


@pytest.mark.parametrize("is_exact", [False, True])
async def test_only_a_field_that_is_set_lets_a_turn_wait(is_exact):
    new = [sensor(*added, **options, kind=x) for x, (added, options, _) in CASES.items()]
    old = [sensor(make=y.get("make", dataclass), kind=x) for x, (_, y, _) in CASES.items()]
    async with Sandbox(*new, partitions=1) as box:
        for kind in new:
            await box.entity(kind, "k").fill(is_exact=is_exact)
        await box.restart(*old)
        found = {name: await waits(box, kind) for name, kind in zip(CASES, old, strict=True)}
    assert found == {name: case[2] for name, case in CASES.items()}


async def test_a_value_is_no_default_if_two_releases_disagree():
    first, old = sensor(str, "mail", value="sms"), sensor()
    async with Sandbox(first, partitions=1) as box:
        await box.entity(first, "k").fill(is_exact=False)
        await box.restart(sensor(str, "sms"))
        await box.restart(old)
        assert await waits(box, old)


class Of015(MemoryStore):
    """Records releases without their defaults while `is_old`, as 0.15 did."""

    is_old = True

    async def add_release(self, data):
        kept = {x: y for x, y in json.loads(data).items() if x in ("kinds", "retired")}
        await super().add_release(json.dumps(kept).encode() if self.is_old else data)


async def test_a_row_of_0_15_waits_until_a_release_has_recorded_the_default():
    new, old, store = sensor(str, ""), sensor(), Of015()
    async with Sandbox(new, store=store, partitions=1) as box:
        await box.entity(new, "k").fill(is_exact=False)
        store.is_old = False
        await box.restart(old)
        assert await waits(box, old)
        await box.restart(new)
        await box.restart(old)
        assert not await waits(box, old)


async def test_a_running_worker_reads_the_releases_again_after_a_take():
    new, old, store = sensor(str, ""), sensor(), MemoryStore()
    async with Sandbox(new, store=store, partitions=1) as box:
        await box.entity(new, "k").fill(is_exact=False)
        await box.restart(old)
        releases = store.releases

        async def without_newer():
            return (await releases())[-1:]

        store.releases = without_newer
        assert await waits(box, old)
        store.releases, partitions = releases, box.worker._calls.partitions
        partitions.reload(partitions.held[0], "it has moved away and back")
        await until(lambda: partitions.held)
        assert not await waits(box, old)
