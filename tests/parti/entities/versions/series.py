"""Runs series of generated releases, and compares what each reads with the model.

    python -m tests.parti.entities.versions.series FIRST_SEED COUNT

Each release saves states, entries and reminders as a worker does. Every later release that
`check_shapes` accepts must read them, and every earlier one of the same version must read or refuse
them. Some releases that it refuses are tried too, to show that the comparison finds misread values.
For each new version, `rolling.py` also runs its callers and workers with those of the one before.
"""

from __future__ import annotations

import ast
import asyncio
import copy
import gc
import logging
import multiprocessing
import re
import sys
import tempfile
import warnings
from collections import Counter
from datetime import UTC, datetime
from decimal import Decimal
from enum import Enum
from pathlib import Path
from random import Random
from types import ModuleType
from typing import NamedTuple
from zoneinfo import ZoneInfo

from parti.entities._model.entity import _plan
from parti.entities._model.kinds import kind_for
from parti.entities._model.logs import Entry
from parti.entities._model.saved_fields import take_lists
from parti.entities._model.unknown_fields import UnknownFields
from parti.entities._model.wire import PLANS, pack
from parti.entities.testing import check_shapes
from tests.parti.entities.versions.programs import Editor, first_program, functions_between
from tests.parti.entities.versions.rolling import Cluster

RELEASES = (2, 2, 2, 2, 3)  # how many follow the first one
TIMES = [datetime(2030, 1, 1, tzinfo=zone) for zone in (UTC, ZoneInfo("Europe/Berlin"))]
VALUES = {"int": [1, 2], "str": ["a", "5"], "Decimal": [Decimal(5), Decimal("0.10")]}
VALUES |= {"None": [None], "datetime": TIMES}
DEFAULTS = {"7": 7, "8": 8, "Decimal('1.5')": Decimal("1.5")}


class Record(NamedTuple):
    cls: int
    fields: dict


class Member(NamedTuple):
    id: int


class Release:
    """A program that has been imported as the module `shop`."""

    def __init__(self, program):
        self.program, self.module = program, imported("shop", program.source())
        self.kind = kind_for(self.module.Account)
        self.accepted_results = {}
        self.ids = {getattr(self.module, x.name): at for at, x in program.classes.items()}

    def value(self, random, choices):
        choice = random.choice(choices)
        if type(choice) is str:
            return random.choice(VALUES[choice])
        if type(choice) is tuple:
            if choice[0] == "=":
                return choice[1]
            items = [self.value(random, choice[1]) for _ in range(2)]
            return items if choice[0] == "list" else dict(zip("kl", items, strict=True))
        classes = self.program.classes
        at = random.choice([choice, choice, *(x for x in classes if classes[x].base == choice)])
        cls, fields = getattr(self.module, classes[at].name), self.program.fields_of(at).values()
        if classes[at].is_enum:
            return random.choice([*cls])
        return cls(**{x.alias or x.name: self.value(random, x.type) for x in fields})

    def meaning(self, value):
        """Return a value in terms of the model's ids."""
        if type(value) is list:
            return [*map(self.meaning, value)]
        if type(value) is dict:
            return {key: self.meaning(item) for key, item in value.items()}
        if (at := self.ids.get(type(value))) is None:
            return (
                f"{value} {getattr(value.tzinfo, 'key', '')}".encode()
                if type(value) is datetime
                else value
            )
        fields = sorted(self.program.fields_of(at).items())
        if isinstance(value, Enum):
            return next(Member(one) for one, x in fields if x.name == value.name)
        return Record(at, {one: self.meaning(getattr(value, x.name)) for one, x in fields})

    def expected(self, meaning):
        """Return what another release's value means in this one."""
        if type(meaning) is list:
            return [*map(self.expected, meaning)]
        if type(meaning) is dict:
            return {key: self.expected(item) for key, item in meaning.items()}
        if type(meaning) is not Record or meaning.cls not in self.program.classes:
            return meaning
        fields = {}
        for at, x in sorted(self.program.fields_of(meaning.cls).items()):
            value = meaning.fields.get(at, DEFAULTS.get(x.default, x.default.strip("'")))
            is_text = type(value) is int and "int" not in x.type
            fields[at] = str(value) if is_text else self.expected(value)
        return Record(meaning.cls, fields)

    def save(self, random):
        """Yield a row for each place."""
        kind, sys.modules["shop"] = self.kind, self.module
        for place in self.program.places.fields.values():
            name, values = place.name, [self.value(random, place.type) for _ in range(2)]
            meaning = self.meaning(values)
            if name in kind.fields:
                data = kind.saved_form(kind.state.encode(kind.state.defaults() | {name: values}))
            elif name in kind.logs:
                data = [*map(kind.entries_of(name).encode, values)]
            else:
                data = [pack(_plan(kind.methods[name], [value], {}, 0)) for value in values]
            yield Row(name, kind.version, data, meaning)

    def read(self, row):
        """Return the meaning of what this release reads; raise TypeError if it refuses the row."""
        kind, data, sys.modules["shop"] = self.kind, row.data, self.module
        if row.place in kind.methods:
            read = kind.methods[row.place].read
            return self.meaning([read(PLANS.unpack(x), msgpack=True)[0][0] for x in data])
        if type(data) is bytes:
            state, lists = take_lists(data, kind.name, kind.logs)
            values = kind.state.decode(kind.restored(row.version, state)[0])
            if row.place in values:
                return self.meaning(values[row.place])
            data = lists.get(row.place)
        if row.place not in kind.logs:
            raise TypeError("this release lacks the place")
        return self.meaning(
            [kind.entries_of(row.place).decode(Entry(row.version, x)) for x in data]
        )

    def after_turn(self, row):
        """Return a state after a turn of this release has reversed its list."""
        codec, (state, unknown) = self.kind.state, self.kind.restored(row.version, row.data)
        values = codec.decode(state)
        carried = UnknownFields(codec, values, state, unknown) if unknown else None
        values[row.place].reverse()
        state = codec.encode(values)
        data = carried.saved_form(values, state)[0] if carried else codec.saved_form(state)
        return row._replace(data=data, meaning=row.meaning[::-1])


class Row(NamedTuple):
    place: str
    version: int
    data: object
    meaning: list


def imported(name, source):
    module = sys.modules[name] = ModuleType(name)
    exec(compile(source, name, "exec", dont_inherit=True), vars(module))
    return module


def deploy(new, earlier, rows, random, counts):
    """Return all rows with their meaning after a release; raise if it or a rollback misreads."""

    def compare(found, expected):
        assert repr(found) == repr(expected), f"read {found}\nnot  {expected}"

    rows, own = [x._replace(meaning=new.expected(x.meaning)) for x in rows], [*new.save(random)]
    for old in (x for x in earlier if x.kind.version == new.kind.version):
        for row in own:
            try:
                found = old.read(row)
            except TypeError:
                counts["rows refused in a rollback"] += 1
                continue
            compare(found, old.expected(row.meaning))
            counts["rows read in a rollback"] += 1
            if type(row.data) is bytes:
                edited = old.after_turn(row)
                compare(new.read(edited), edited.meaning)
    for row in rows:
        compare(new.read(row), row.meaning)
        counts["rows converted" if row.version < new.kind.version else "rows read"] += 1
    return rows + own


def edited(program, random):
    while True:
        changed = copy.deepcopy(program)
        name = random.choice(random.choice([Editor.LISTED, Editor.UNLISTED]))
        try:
            getattr(Editor(changed, random), name)()
        except IndexError:
            continue
        return name, changed


def accepted(program, file):
    """Return the release, or None if it cannot start, and why `check_shapes` refuses it."""
    release = None
    try:
        release = Release(program)
        check_shapes(file, release.kind.cls, record=True)
    except (TypeError, NameError) as error:  # the latter if a function names a renamed class
        return release, str(error)
    return release, ""


def with_accepted_results(release, file, refusal):
    """Record a release that accepts just the changed results which a refusal names."""
    for text in re.findall(r"accept_results=({.*})", refusal):
        release.accepted_results |= ast.literal_eval(text)
    assert release.accepted_results, refusal
    check_shapes(file, release.kind.cls, record=True, accept_results=release.accepted_results)


async def _series(random, file, counts, story, cluster):
    first, refusal = accepted(first_program(random), file)
    assert not refusal
    story.append(first.program.source())
    releases, rows, only_listed = [first], [*first.save(random)], True
    for _ in range(random.choice(RELEASES)):
        last = releases[-1].program
        name, program = edited(last, random)
        story.append(f"# {name}{program.source()}")
        only_listed &= name in Editor.LISTED
        new, refusal = accepted(program, file)
        assert not (refusal and only_listed), refusal
        counts[name] += only_listed
        counts["refused" if refusal else "accepted"] += 1
        if refusal and new and len(releases) == 1:
            counts["refused, and tried"] += 1
            try:
                with warnings.catch_warnings(action="ignore"):  # of pydantic, for misread values
                    deploy(new, releases[-1:], rows, random, Counter())
            except (AssertionError, TypeError) as error:
                counts["refused, and misread"] += isinstance(error, AssertionError)
        if refusal:
            imported(f"shop_v{last.version}", last.source())
            program.version, program.functions = last.version + 1, functions_between(last, program)
            story[-1] = f"# {name}, as a new version{program.source()}"
            new, refusal = accepted(program, file)
            assert new, refusal
            if refusal:
                with_accepted_results(new, file, refusal)
            await cluster.roll(releases[-1], new, random, counts)
        rows = deploy(new, releases, rows, random, counts)
        releases.append(new)


async def run(seeds):
    """Run one series for each seed, and return the counts."""
    counts = Counter()
    with tempfile.TemporaryDirectory() as folder:
        async with Cluster() as cluster:
            for seed in seeds:
                story, replay = [], f"replay: python -m {__spec__.name} {seed} 1"
                try:
                    await _series(
                        Random(seed), Path(folder, f"{seed}.json"), counts, story, cluster
                    )
                except Exception as error:
                    error.add_note("\n".join([*story, replay]))
                    raise
                counts["series"] += 1
    return counts


def _run_batch(seeds):
    return asyncio.run(run(seeds))


if __name__ == "__main__":
    gc.disable()
    logging.disable(logging.WARNING)
    warnings.filterwarnings("ignore", "Pydantic serializer")  # for a subclass in a union
    start, count = map(int, sys.argv[1:])
    # parti caches what it knows of each class, so a new process for each batch bounds the memory.
    batches = [range(x, min(x + 100, start + count)) for x in range(start, start + count, 100)]
    with multiprocessing.Pool(1, maxtasksperchild=1) as pool:
        total = sum(pool.imap(_run_batch, batches), Counter())
    sys.stdout.writelines(f"{name}: {number}\n" for name, number in sorted(total.items()))
