"""A sentinel comes back as itself, and a union that has one is checked like any other."""

from dataclasses import dataclass
from datetime import date
from types import SimpleNamespace
from typing import Any

import msgspec
import pydantic
import pytest
from pydantic import MISSING
from typing_extensions import sentinel  # the built-in one on Python 3.15

import parti
from parti.entities._model.kinds import kind_for
from parti.entities._model.values.codec import Codec
from parti.entities._model.values.plain import to_json
from tests.parti.entities.round_trips import kind_of, loaded, saved

NEVER = sentinel("NEVER")


class Change(pydantic.BaseModel):
    nickname: str | MISSING | None = MISSING
    notify: bool = False


@dataclass
class Patch:
    age: int | MISSING | None = MISSING


# What release 0.15 saved for values that fit no member.
UNCHECKED = [
    (int | MISSING, b"\x81\xa5value\xa4many", "many"),
    (int | MISSING, b"\x81\xa5value\xc0", None),
    (
        int | MISSING,
        (
            b"\x82\xa5value\xaa2030-01-02\xa6_parti\x81\xa5value\x92\xc4\x08R|\xd8\xaeS\xcfi\xb9"
            b"\xc4\x15\x82\xa1t\xa4date\xa1v\xaa2030-01-02"
        ),
        date(2030, 1, 2),
    ),
    (
        list[Patch],
        b"\x81\xa5value\x92\x81\xa3age\xa4many\x81\xa3age\x01",
        [Patch("many"), Patch(1)],
    ),
    (Patch | MISSING, b"\x81\xa5value\x81\xa3age\xa4many", {"age": "many"}),
]


@pytest.mark.parametrize(
    ("hint", "values"),
    [
        (int | None | MISSING, [1, None, MISSING]),
        (str | MISSING | NEVER, ["MISSING", "NEVER", MISSING, NEVER]),
        (Patch | NEVER, [Patch(), Patch(None), Patch(1), NEVER]),
        (Change, [Change(), Change(nickname=None), Change(nickname="MISSING")]),
        (list[str | NEVER], [["NEVER", NEVER] * 20]),
        (Any, [MISSING, NEVER, "NEVER", {NEVER: [MISSING]}]),
    ],
)
def test_a_sentinel_is_saved_and_sent_exactly(hint, values):
    codec = Codec(hint, "it")
    for value in values:
        assert repr(loaded(hint, saved(hint, value))) == repr(value)
        received = codec.receive(*codec.send(value, checked=True), msgpack=True)
        assert (received, repr(received)) == (value, repr(value))


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (int | MISSING, "many"),
        (int | MISSING, None),
        (int | MISSING, NEVER),
        (str | MISSING, NEVER),
        (str, NEVER),
        (list[str | MISSING], [MISSING] * 20 + [NEVER]),
        (Any, sentinel("UNNAMED")),
        (Any, sentinel("NEVER")),
    ],
)
def test_a_value_that_would_not_come_back_is_refused(hint, value):
    with pytest.raises(TypeError, match=r"Box\.value"):
        saved(hint, value)


@pytest.mark.parametrize(("hint", "data", "value"), UNCHECKED)
def test_a_value_that_was_saved_unchecked_stays_until_it_is_corrected(hint, data, value):
    kind = kind_of(hint)
    holder = SimpleNamespace(state=kind.restored(1, data)[0], has_raw_keys=False)
    assert repr(kind.state.decode(holder.state)["value"]) == repr(value)
    after_a_turn = kind.state.encode(kind.state.decode(holder.state), holder)
    assert repr(loaded(hint, after_a_turn)) == repr(value)

    holder.state = kind.state.encode({"value": [] if hint == list[Patch] else MISSING}, holder)
    with pytest.raises(TypeError, match=r"Box\.value"):
        kind.state.encode({"value": value}, holder)


def test_json_has_the_name_of_a_sentinel():
    codec = Codec(Patch, "it")
    assert to_json(Patch()) == b'{"age":"MISSING"}'
    assert codec.read_json(b'{"age":"MISSING"}') == codec.read_json(b"{}") == Patch()
    with pytest.raises(msgspec.ValidationError):
        codec.read_json(b'{"age":"many"}')


def test_a_sentinel_of_a_previous_version_becomes_the_new_one():
    copied = sentinel("NEVER")

    class Old(parti.Entity, name="Plan"):
        ends: str | copied = copied

    class Plan(parti.Entity, previous=Old):
        version = 2
        ends: str | NEVER = ""

    kind = kind_for(Plan)
    assert kind.state.decode(kind.restored(1, kind_for(Old).initial())[0])["ends"] is NEVER
