"""Looks up, adds and removes the rows of generated entities, and compares them with a model.

Each step runs with one release, on a later day. For each program `SEED.py` in the folder, it leaves
the database `URL_SEED`, and the model in the folder:

    python -m tests.parti.entities.spellings.usage STEP FOLDER URL
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import sys
import warnings
from collections import Counter
from pathlib import Path

import parti
from parti.entities.testing import Sandbox
from tests.parti.entities.spellings.programs import imported

WAYS = ("JSON", "Python", "Python with the values of JSON")
UNTYPED = ", untyped"
NEVER_ADDED = 19


class Caller:
    """Calls one entity in one way. Keys are given by their numbers, and rows by their days."""

    def __init__(self, box, module, entity, way):
        self._box, self._module, self._entity, self._way = box, module, entity, way
        self._key = module.key if way == "Python" else module.json_key

    async def _call(self, method, *args):
        if self._way != "JSON":
            proxy = self._box.entity(self._module.Registry, self._entity, timeout=60)
            return await getattr(proxy, method)(*args)
        payload = json.dumps({"call": f"Registry.{method}", "args": args})
        reply = await self._box.client.send(key=self._entity, payload=payload, timeout=60)
        return json.loads(reply.payload)["ok"]

    async def put(self, number, day):
        row = self._module.Row(day=day) if self._way == "Python" else {"day": day}
        return await self._call("put", self._key(number), row)

    async def remove(self, number):
        return await self._call("remove", [self._key(number)])

    async def get(self, number):
        row = await self._call("get", self._key(number))
        return row and (row["day"] if isinstance(row, dict) else row.day)

    async def knows(self, number):
        return await self._call("knows", self._key(number))


class UntypedCaller(Caller):
    """Passes keys within a `dict[str, Any]`, so that the program stores them as JSON has them."""

    async def _call(self, method, key, *args):
        return await super()._call(f"{method}_untyped", {"id": key}, *args)


async def fill(box, module, entity, _model):
    """Add rows, some of which validators will refuse on a later day."""
    caller, rows = Caller(box, module, entity, entity), dict(enumerate([50, 51, 1, 1, 1]))
    for number, day in rows.items():
        assert await caller.put(number, day) == number + 1
    assert await caller.get(0) == rows[0]
    return {"rows": [*rows.items()], "doubles": 0}


async def extend(box, module, entity, model):
    """Add a row and replace one. Release 0.9 may fail, or save the second key in two forms."""
    caller, rows = Caller(box, module, entity, entity), dict(model["rows"])
    for number in (5, 0):
        with contextlib.suppress(parti.HandlerFailed):
            count, rows[number] = await caller.put(number, 60), 60
            model = {"rows": [*rows.items()], "doubles": count - len(rows)}
    return model


async def verify(box, module, entity, model):
    """Use the entity in every way, and load it again after each."""
    rows = dict(model["rows"])
    if model["doubles"]:  # one row appears when the other is removed
        caller = Caller(box, module, entity, "JSON")
        first = await caller.get(0)
        assert await caller.remove(0) == len(rows)
        rows[0] = await caller.get(0)
        assert {first, rows[0]} == {50, 60}
    for at, way in enumerate(WAYS):
        caller = Caller(box, module, entity, way)
        found = {number: await caller.get(number) for number in rows}
        assert found == rows, (way, found, rows)
        assert await caller.knows(1) == [True] * 3, way
        assert await caller.knows(NEVER_ADDED) == [False] * 3, way
        for number in (1, 10 + at):
            rows[number] = 70 + at
            assert await caller.put(number, 70 + at) == len(rows), way
        del rows[2 + at]
        assert await caller.remove(2 + at) == len(rows), way
        await box.move(entity)
    return model


async def repeat(box, module, entity, model):
    """Replace a row and add one, always in the same way, and note whether all answers are right."""
    way = entity.removesuffix(UNTYPED)
    caller = (Caller if way == entity else UntypedCaller)(box, module, entity, way)
    rows, right = (dict(model["rows"]), model["right"]) if model else ({}, [])
    checks, day = [], 50 + len(right)
    for number in (0, len(right) + 1):
        checks.append(await caller.get(number) == rows.get(number))
        rows[number] = day
        checks.append(await caller.put(number, day) == len(rows))
    checks.append({number: await caller.get(number) for number in rows} == rows)
    if way == entity:
        checks.append(await caller.knows(1) == [True] * 3)
    return {"rows": [*rows.items()], "doubles": 0, "right": [*right, all(checks)]}


STEPS = {"fill": fill, "extend": extend, "verify": verify, "repeat": repeat}


async def run(step, source, store, models, counts):
    """Run a step for one program, which has an entity for each way in which it was filled."""
    done = {} if step == "fill" else {**models}
    # Today's code has to serve what the earlier releases could serve.
    tolerated = () if step == "verify" else (NameError, parti.HandlerFailed, AssertionError)
    with imported(source) as module, contextlib.suppress(*tolerated):
        module.TODAY = [*STEPS].index(step)
        async with Sandbox(module.Registry, store=store, partitions=1) as box:
            for entity, model in models.items():
                with contextlib.suppress(*tolerated):
                    done[entity] = await STEPS[step](box, module, entity, model)
                    counts.update(entities=1, doubles=done[entity]["doubles"])
    return done


def model_file(program, url):
    return program.with_suffix(f".{url.partition(':')[0]}.json")


def main(step, folder, url):
    logging.disable(logging.ERROR)
    warnings.filterwarnings("ignore", "Pydantic serializer warnings")
    counts = Counter()
    for program in sorted(Path(folder).glob("*.py")):
        file, source, store = model_file(program, url), program.read_text(), f"{url}_{program.stem}"
        ways = WAYS if step == "fill" else (*WAYS, "JSON" + UNTYPED)
        models = json.loads(file.read_text()) if file.exists() else dict.fromkeys(ways)
        try:
            file.write_text(json.dumps(asyncio.run(run(step, source, store, models, counts))))
        except Exception as error:
            error.add_note(f"in {program}:\n{source}")
            raise
    sys.stdout.write(json.dumps(counts))


if __name__ == "__main__":
    main(*sys.argv[1:])
