"""Writes a value to each place where values travel, and reads it from there.

With an unpacked archive, it compares today's readings with those that release 0.8 recorded:

    python -m tests.parti.entities.spellings.places FOLDER
"""

from __future__ import annotations

import contextlib
import json
import logging
import re
import sys
from collections import Counter
from pathlib import Path
from types import SimpleNamespace

import msgspec

from parti.entities._model.answers import ANSWERS, error_answer
from parti.entities._model.kinds import kind_for
from parti.entities._model.logs import Entry
from parti.entities._model.values.plain import pack, to_json, unpack
from parti.entities._model.wire import Call, NewerArgumentsError
from parti.entities.testing import check_shapes
from tests.parti.entities.spellings.programs import imported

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


def _write_all(module):
    """Return the reading of each value that today's code can write, by its place and name."""
    found = {}
    for place in (*PLACES, *UNTYPED_PLACES):
        for make in (module.value, module.misfit):
            with contextlib.suppress(*REFUSALS, KeyError, ValueError):
                found[place, make.__name__] = repr(
                    read(module, place, write(module, place, make()))
                )
    return found


def _read_all(module, file, known, program):
    """Read the values that release 0.8 has written, and return their number."""
    check_shapes(file.with_suffix(".shapes"), module.Shop)
    written = json.loads(file.read_text())
    for place, name, text, expected in written:
        is_misfit_argument = name == "misfit" and place.endswith("argument")
        if is_misfit_argument and _waits(module, place, bytes.fromhex(text)):
            continue
        assert (place, name) in known, f"a {name} is no longer accepted as {place}"
        before = known[place, name]
        found = repr(read(module, place, data := bytes.fromhex(text)))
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
    return len(written)


def _waits(module, place, data):
    """Return whether an argument waits for newer code. 0.8 dropped its undeclared keys."""
    try:
        read(module, place, data)
    except NewerArgumentsError:
        return True
    return False


def _readings(module, place, data, expected):
    yield _unnamed(expected)
    yield _unnamed(repr(read(module, place, data)))


def _unnamed(text):
    """Remove the arguments of generic models, and what tells equal numbers or offsets apart."""
    text = text.replace("datetime.timezone(datetime.timedelta(seconds=3600))", "TzInfo(3600)")
    return re.sub(r"(?<=Model)\[.*?\](?=\(items)|(?<=\b2)\.0", "", text)


def main(folder):
    logging.disable(logging.WARNING)
    counts = Counter()
    for seed, sources in json.loads(Path(folder, "programs.json").read_text()).items():
        program, file = SimpleNamespace(**sources), Path(folder, f"0.8-{seed}.json")
        try:
            with imported(program.spelled) as module:
                known = _write_all(module)
            with imported(program.spelled) as module:
                counts.update(classes=1, values=_read_all(module, file, known, program))
        except Exception as error:
            error.add_note(f"program {seed}:{program.spelled.partition('rows: list[T]')[2]}")
            raise
    sys.stdout.write(json.dumps(counts))


if __name__ == "__main__":
    main(*sys.argv[1:])
