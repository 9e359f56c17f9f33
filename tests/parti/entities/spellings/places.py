"""Writes a value to each place where values travel, and reads it from there.

It also runs with release 0.8, so that the two can read each other's data:

    python -m tests.parti.entities.spellings.places write|read RELEASE OTHER_RELEASE FOLDER COUNT
"""

from __future__ import annotations

import json
import logging
import re
import sys
from collections import Counter
from pathlib import Path

import msgspec

from parti.entities._model.answers import ANSWERS, error_answer
from parti.entities._model.kinds import kind_for
from parti.entities._model.logs import Entry
from parti.entities._model.values.plain import pack, to_json, unpack
from parti.entities._model.wire import Call
from parti.entities.testing import check_shapes
from tests.parti.entities.spellings.programs import Program, imported

PLACES = ("field", "entry", "argument", "result", "chunk", "error")
# These give a reader only plain forms, which the same code writes for both releases.
UNTYPED_PLACES = ("JSON argument", "JSON field", "upgrade")
REFUSALS = (TypeError, msgspec.DecodeError, AttributeError)  # the last one is pydantic's
_METHODS = {"argument": "put", "result": "put", "chunk": "chunks"}


def write(module, place, value):
    kind = kind_for(module.Shop)
    if place == "field":
        return kind.saved_form(kind.state.encode({"field": value}))
    if place in UNTYPED_PLACES:
        encode = pack if place == "upgrade" else to_json
        return encode(value if place == "JSON argument" else {"field": value})
    if place == "entry":
        return kind.entries_of("entries").encode(value)
    if place == "error":
        return error_answer(module.Declined(value), msgpack=True)
    method = kind.methods[_METHODS[place]]
    if place != "argument":
        return method.answer(value, msgpack=True)
    args, kwargs, exact, members = method.write([value], {})
    return msgspec.msgpack.encode(Call("put", args, kwargs, exact=exact, members=members))


def read(module, place, data):
    kind = kind_for(module.Shop)
    if place == "JSON argument":
        return kind.methods["put"].read(Call("put", [msgspec.Raw(data)], {}), msgpack=False)[0][0]
    if place == "upgrade":
        return kind.state.decode(kind.loader.load(pack({}), lambda _: unpack(data))[0])["field"]
    if place in ("field", "JSON field"):
        state, unknown = kind.restored(1, data)
        values = kind.state.decode(state)
        assert unknown or kind.state.matches(values, kind.state.encode({**values}))  # a next turn
        return values["field"]
    if place == "entry":
        return kind.entries_of("entries").decode(Entry(1, data))
    if place == "error":
        return ANSWERS.unpack(data).raised(module.Shop).detail
    method = kind.methods[_METHODS[place]]
    if place == "argument":
        return method.read(msgspec.msgpack.decode(data, type=Call), msgpack=True)[0][0]
    answer = ANSWERS.unpack(data)
    return method.result.receive(answer.ok, answer.exact, answer.members, msgpack=True)


def _write_all(module, file):
    """Write a class's shapes, and each value that this release itself can read again."""
    check_shapes(file.with_suffix(".shapes"), module.Shop, record=True)
    found = []
    for place in (*PLACES, *UNTYPED_PLACES):
        for make in (module.value, module.misfit):
            try:
                data = write(module, place, make())
                found.append((place, make.__name__, data.hex(), repr(read(module, place, data))))
            except (*REFUSALS, KeyError, ValueError):
                continue
    file.write_text(json.dumps(found))
    return len(found)


def _read_all(module, file, own, program):
    """Read the other release's values. Release 0.8 reads those that it can write, too."""
    count, is_older = 0, own.name.startswith("0.8")
    known = {(x[0], x[1]): x[2:] for x in json.loads(own.read_text())}
    if not is_older:
        check_shapes(file.with_suffix(".shapes"), module.Shop)
    for place, name, text, expected in json.loads(file.read_text()):
        if is_older and (place, name) not in known:
            continue
        assert (place, name) in known, f"a {name} is no longer accepted as {place}"
        count += 1
        own_text, before = known[place, name]
        if is_older and text == own_text:
            continue  # it has written the same bytes
        found = repr(read(module, place, data := bytes.fromhex(text)))
        if is_older:  # it may misread its own data in the same way
            assert _unnamed(found) in map(_unnamed, (expected, before)), (place, found, expected)
            continue
        assert "'note'" in found or "'note'" not in expected, (place, found, expected)
        if place in UNTYPED_PLACES and not program.has_clear_plain_form:
            continue  # pydantic decodes it, and not as it does the plain spelling
        if found != expected:  # a plain form names no type, so it may get the annotated one
            assert expected != repr(module.value()), (place, found, expected)
            with imported(program.plain) as plain:
                assert _unnamed(found) in _readings(plain, place, data, expected), (place, found)
        # Between programs of today, a value keeps each type that it kept with release 0.8.
        if place in PLACES and expected == repr(getattr(module, name)()):
            assert _unnamed(before) == _unnamed(expected), (place, before, expected)
    return count


def _readings(module, place, data, expected):
    yield _unnamed(expected)
    yield _unnamed(repr(read(module, place, data)))


def _unnamed(text):
    """Remove the arguments of generic models, and what tells equal numbers or offsets apart."""
    text = text.replace("datetime.timezone(datetime.timedelta(seconds=3600))", "TzInfo(3600)")
    return re.sub(r"(?<=Model)\[.*?\](?=\(items)|(?<=\b2)\.0", "", text)


def main(action, release, other, folder, count):
    logging.disable(logging.WARNING)
    counts = Counter()
    for seed in range(int(count)):
        own, theirs = (Path(folder, f"{x}-{seed}.json") for x in (release, other))
        try:
            with imported(Program(seed).spelled) as module:
                if action == "write":
                    counts["values"] += _write_all(module, own)
                elif own.exists() and theirs.exists():
                    counts["values"] += _read_all(module, theirs, own, Program(seed))
                else:
                    continue
            counts["classes"] += 1
        except Exception as error:
            if action == "read" or release != "0.8":
                error.add_note(f"seed {seed}:{Program(seed).spelled.partition('rows: list[T]')[2]}")
                raise
    sys.stdout.write(json.dumps(counts))


if __name__ == "__main__":
    main(*sys.argv[1:])
