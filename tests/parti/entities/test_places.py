"""Each value of a table passes through each place where values travel, and arrives equal."""

import copy
import json
from collections.abc import AsyncIterator
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone, tzinfo
from decimal import Decimal

import attrs
import dateutil.tz
import msgspec
import pydantic
import pytest

import parti
from parti.entities._model import saved_fields
from parti.entities.testing import Sandbox
from tests.parti.entities.generated import described
from tests.parti.entities.round_trips import kind_of, loaded, pack, saved, unpack
from tests.parti.entities.sample_values import (
    BERLIN,
    DIGITS,
    NOT_JSON,
    VALUES,
    Moments,
    Rate,
    Wallet,
)
from tests.parti_host.inspection_helpers import run


class Declined(parti.EntityError):
    pass


def classes(hint, value, arrive):
    """Return two versions of an entity class that reports each value which reaches it."""

    class Holder(parti.Entity):
        field: hint | None = None
        preset: hint = value
        entries: parti.Log[hint]

        async def put(self, given: hint) -> hint:
            arrive("argument", given)
            self.field = given
            self.entries.append(given)
            self.tell(Holder.got, self.key, "tell", given)
            self.remind(Holder.got, "reminder", given, after=60)
            return given

        async def got(self, place: str, given: hint) -> None:
            arrive(place, given)

        async def chunks(self) -> AsyncIterator[hint]:
            yield self.field

        async def refuse(self) -> None:
            error = Declined(self.field)
            error.detail = self.field
            raise error

        async def report(self, when: str) -> None:
            arrive(f"state {when}", self.field)
            arrive(f"default {when}", self.preset)
            arrive(f"entry {when}", *await self.entries.read(0))

        async def field_is(self, place: str) -> None:
            arrive(place, self.field)

    class Raised(Holder, name="Holder"):
        version = 2

    return Holder, Raised


async def command(box, *words):
    done = await run(box, *words)
    assert done.exit_code == 0, done.output
    return done.stdout


@pytest.mark.slow_cases
@pytest.mark.parametrize("name", VALUES)
async def test_a_value_arrives_equal_in_every_place(name, monkeypatch, caplog):
    monkeypatch.setenv("PARTI_ENTITY_REPAIRS", "true")
    (hint, value, typed), arrived = VALUES[name], {}

    def arrive(place, found):
        arrived[place] = copy.deepcopy(found)

    holder, raised = classes(hint, value, arrive)
    async with Sandbox(holder, partitions=1) as box:
        entity = box.entity(holder, "k")
        arrive("result", await entity.put(value))
        arrive("chunk", *[chunk async for chunk in entity.chunks()])
        with pytest.raises((Declined, parti.HandlerFailed)) as error:
            await entity.refuse()
        if name == "record keys":  # an error has no annotation
            assert "an attribute of Declined cannot be sent: it has a dict with" in str(error.value)
        elif name == "size":  # without an annotation, a subclass of a scalar becomes its base
            assert error.value.args == (5,)
        else:
            arrive("error", *error.value.args)
            arrive("attribute of an error", error.value.detail)
        await box.restart()
        await entity.report("after a restart")
        await box.restart(raised)
        await box.advance(60)
        await entity.report("after a raised version")
        logged = [x.message for x in caplog.records if x.name == "parti.entities"]
        assert not logged
        if typed is not NOT_JSON:
            await command(box, "call", "Holder", "typed", "got", "command line", typed)
            shown = json.loads(await command(box, "show", "Holder", "typed", "-o", "json"))
            assert shown["state"].keys() == {"field", "preset"}
            await command(
                box, "set", "Holder", "typed", "field", typed, "--revision", shown["revision"]
            )
            await box.restart()
            await box.entity(raised, "typed").field_is("repair")
    assert len(arrived.keys() - {"error", "attribute of an error"}) == 11 + 2 * bool(typed)
    expected = (value, repr(value), described(value))
    assert {
        x: one for x, one in arrived.items() if (one, repr(one), described(one)) != expected
    } == {}


def test_a_root_model_loads_with_the_attributes_that_release_0_4_saved():
    forms = saved_fields.split(saved(Moments, Moments([BERLIN])))["value"]
    node = unpack(forms.exact) | {"x": {"__pydantic_private__": None, "__pydantic_extra__": None}}
    data = saved_fields.joined({"value": forms._replace(exact=pack(node))})
    assert loaded(Moments, data) == Moments([BERLIN])


class PytzLike(tzinfo):
    """As in pytz, the object has the zone's name and one offset of that zone."""

    zone = "Europe/Berlin"

    def __init__(self, minutes):
        self.offset = timedelta(minutes=minutes)

    def utcoffset(self, _moment):
        return self.offset


@pytest.mark.parametrize(
    ("zone", "expected"),
    [
        (dateutil.tz.gettz("Europe/Berlin"), BERLIN.tzinfo),
        (PytzLike(120), BERLIN.tzinfo),
        (PytzLike(53), timezone(timedelta(minutes=53))),  # what pytz gives without `localize`
    ],
)
def test_a_zone_of_another_library_keeps_its_name_and_the_moment(zone, expected):
    found = loaded(datetime, saved(datetime, moment := BERLIN.replace(tzinfo=zone)))
    assert (found, found.tzinfo) == (moment, expected)


@pytest.mark.parametrize(
    ("hint", "value", "reason"),
    [
        (pydantic.AwareDatetime, BERLIN.replace(tzinfo=None), "timezone"),
        (Rate, Decimal("0.07"), "no member"),
        (Wallet, Wallet("many"), "Expected `int`"),
        (int, 2**64, "64"),
        (list[str], [pydantic.SecretStr("made-up")], "SecretStr"),
    ],
)
def test_a_refusal_names_the_field_and_the_reason(hint, value, reason):
    with pytest.raises(TypeError, match=rf"Box\.value.*{reason}"):
        saved(hint, value)


@pytest.mark.parametrize(
    ("default", "expected"),
    [(pydantic.Field("guest"), "guest"), (pydantic.Field(default_factory=lambda: "made"), "made")],
)
def test_a_field_of_pydantic_gives_its_default(default, expected):
    assert kind_of(str, default).state.defaults() == {"value": expected}


@pytest.mark.parametrize("default", [pydantic.Field(), attrs.field(), msgspec.field(default="a")])
def test_the_description_of_a_field_is_never_its_value(default):
    with pytest.raises(TypeError, match=r"Box\.value"):
        kind_of(str, default)


def test_the_nulls_of_go_are_empty_values_unless_none_is_annotated():
    @dataclass
    class Inner:
        tags: list[str]
        seen: dict[str, int]
        data: bytes
        optional: list[int] | None

    data = b'{"value": [{"tags": null, "seen": null, "data": null, "optional": null}]}'
    assert loaded(list[Inner], data) == [Inner([], {}, b"", None)]
    assert loaded(set[int], b'{"value": null}') == set()
    with pytest.raises(TypeError, match=r"Box\.value"):
        loaded(int, b'{"value": null}')


@pytest.mark.slow
async def test_a_repair_of_an_older_version_refuses_a_number_that_it_would_round(monkeypatch):
    monkeypatch.setenv("PARTI_ENTITY_REPAIRS", "true")
    holder, raised = classes(Decimal, Decimal(1), lambda *_: None)
    async with Sandbox(holder, partitions=1) as box:
        await box.entity(holder, "k").got("", Decimal(1))
        await box.restart(raised)
        revision = json.loads(await command(box, "show", "Holder", "k", "-o", "json"))["revision"]
        with pytest.raises(AssertionError, match="would be rounded"):
            await command(box, "set", "Holder", "k", "field", DIGITS, "--revision", revision)
