"""Sends random turns, shared reads and subscriptions to `Shelf`, and compares maps with dicts.

An application in any language can serve it, as `shelves.py` does. Each call has a list of steps,
and returns what each step saw, with the number of the turn that it ran as or after. The turns are
replayed on dicts in that order, so calls may overlap freely. A subscription returns one such reply
per state.
"""

import asyncio
import contextlib
import copy
import itertools
import random
from typing import Any, NamedTuple

import parti
from tests.parti.entities.maps.shelves import Shelf

ENTITIES = ["s", "s1"]  # one key is a prefix of the other
MAPS = ["left", "right"]
# The last two of these have another order in UTF-16.
PREFIXES = ["\x01", "a", "b", "\ue000", "\U0010ffff"]
KEYS = [prefix + rest for prefix in PREFIXES for rest in ("", "\U0010ffff")]
CALL_S = 60.0
_READS = {"get": 2, "many": 2, "page": 4, "count": 2, "wait": 1}
_CHANGES = {"set": 10, "edit": 4, "delete": 4, "clear": 0.5, "reset": 0.2, "erase": 0.2, "fail": 1}


class Reply(NamedTuple):
    steps: list[list[Any]]
    turn: int
    seen: list[Any]
    is_turn: bool
    began_after: int  # the highest turn whose reply had arrived when the call began


class Traffic:
    """The calls of one seed. `initial` has the entries of `left` in all entities."""

    def __init__(self, seed, initial=None):
        self.random = random.Random(seed)
        self.clock_jumps = 0  # a test counts those that may outdate a running read
        self._initial = initial or {}
        self._replies = {key: [] for key in ENTITIES}
        self._answered = dict.fromkeys(ENTITIES, 0)
        self._numbers = itertools.count()

    async def send(self, client, turns=5, reads=2):
        """Send overlapping calls, most of them to one entity."""
        calls = [self._turn] * turns + [self._read] * reads
        self.random.shuffle(calls)
        keys = self.random.choices(ENTITIES, (5, 1), k=len(calls))
        await asyncio.gather(
            *(
                call(client, key, self._steps(is_turn=call == self._turn))
                for call, key in zip(calls, keys, strict=True)
            )
        )

    @contextlib.asynccontextmanager
    async def watching(self, client):
        """Keep a subscription to the first entity."""

        async def watch(key, steps):
            while True:
                # A client gives a subscription up after two workers have died with it.
                with self._repeated(), contextlib.suppress(parti.UnknownOutcome):
                    async for reply in client.entity(Shelf, key).watch(steps):
                        self._replies[key].append(
                            Reply(steps, **reply, is_turn=False, began_after=0)
                        )
                await asyncio.sleep(0.01)

        task = asyncio.create_task(watch(ENTITIES[0], self._steps(is_turn=False)))
        try:
            yield
        finally:
            task.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await task

    async def check(self, client):
        """Read everything, compare all replies with the model, and return its number of entries."""
        steps = [x for name in MAPS for x in (["page", name, {"limit": 100}], ["count", name])]
        await asyncio.gather(*(self._read(client, key, steps) for key in ENTITIES))
        return sum(map(self._compare, ENTITIES))

    def _compare(self, key):
        replies = self._replies[key]
        turns = sorted((x for x in replies if x.is_turn), key=lambda reply: reply.turn)
        assert [x.turn for x in turns] == [*range(1, len(turns) + 1)], "turns are lost or doubled"
        states = [{"left": self._initial, "right": {}}]
        for reply in turns:
            states.append(copy.deepcopy(states[-1]))
            _compare(key, reply, states[-1])
        for reply in (x for x in replies if not x.is_turn):
            assert reply.began_after <= reply.turn <= len(turns), f"{key}: {reply}"
            _compare(key, reply, states[reply.turn])
        return sum(map(len, states[-1].values()))

    async def _turn(self, client, key, steps):
        try:
            reply = await client.entity(Shelf, key, timeout=CALL_S).run(steps)
        except parti.EntityError:
            assert ["fail"] in steps
            return
        assert ["fail"] not in steps
        self._replies[key].append(Reply(steps, **reply, is_turn=True, began_after=0))
        self._answered[key] = max(self._answered[key], reply["turn"])

    async def _read(self, client, key, steps):
        began_after = self._answered[key]
        while True:
            with self._repeated():
                reply = await client.entity(Shelf, key, timeout=CALL_S).read(steps)
                break
        self._replies[key].append(Reply(steps, **reply, is_turn=False, began_after=began_after))

    @contextlib.contextmanager
    def _repeated(self):
        """Suppress the failure of a read of a map that was cleared too long ago."""
        jumps = self.clock_jumps
        try:
            yield
        except parti.HandlerFailed as error:
            if jumps == self.clock_jumps or "repeat the call" not in str(error):
                raise

    def _steps(self, *, is_turn):
        weights = _READS | _CHANGES if is_turn else _READS | {"wait": 4}
        names = self.random.choices([*weights], [*weights.values()], k=self.random.randint(1, 7))
        return [[name, *self._arguments(name)] for name in names]

    def _arguments(self, step):
        chance = self.random
        name, key = chance.choices(MAPS, (4, 1))[0], chance.choice(KEYS)
        bounds = {"prefix": chance.choice(PREFIXES), "after": key, "before": chance.choice(KEYS)}
        bounds = {x: y for x, y in bounds.items() if chance.random() < 0.25}
        return {
            "get": [name, key],
            "many": [name, chance.choices(KEYS, k=8)],
            "page": [name, bounds | {"limit": chance.choice([1, 2, 3, 5, 100])}],
            "count": [name],
            "wait": [chance.choice([0, 1, 4, 10])],
            "set": [name, key, (number := next(self._numbers))],
            "edit": [name, key, number],
            "delete": [name, key],
            "clear": [name],
        }.get(step, [])


def _compare(key, reply, maps):
    for at, (step, seen) in enumerate(zip(reply.steps, reply.seen, strict=True)):
        expected = _modelled(maps, *step)
        assert seen == expected, f"{key}, step {at} saw {seen}, not {expected}: {reply}"


def _modelled(maps, *step):
    match step:
        case "get", name, key:
            return maps[name].get(key)
        case "many", name, keys:
            return [[key, maps[name][key]] for key in sorted({*keys}) if key in maps[name]]
        case "page", name, bounds:
            keys = (x for x in sorted(maps[name], key=str.encode) if _is_within(x, **bounds))
            return [[key, maps[name][key]] for key in keys][: bounds["limit"]]
        case "count", name:
            return len(maps[name])
    return _change(maps, *step)


def _change(maps, *step):
    match step:
        case "set", name, key, number:
            maps[name][key] = [number]
        case "edit", name, key, number:
            maps[name].get(key, []).append(number)
        case "delete", name, key:
            maps[name].pop(key, None)
        case "clear", name:
            maps[name] = {}
        case ("reset" | "erase",):
            maps.update(left={}, right={})


def _is_within(key, prefix="", after="", before=None, **_):
    is_below = before is None or key.encode() < before.encode()
    return key.startswith(prefix) and after.encode() < key.encode() and is_below
