"""Entities whose methods run functions of the test, which get the entity as their argument."""

import inspect
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from datetime import UTC, datetime

import parti

_WORK = {}
_RESULTS = {}


async def _run(entity, number):
    result = _WORK[number](entity)
    _RESULTS[number] = await result if inspect.iscoroutine(result) else result


class Scripted(parti.Entity):
    async def turn(self, number: int) -> None:
        await _run(self, number)

    @parti.shared
    async def shared(self, number: int) -> None:
        await _run(self, number)

    @parti.shared
    async def watch(self, number: int) -> AsyncIterator[int]:
        async for _ in self.changes():
            yield await _WORK[number](self)


@dataclass
class Item:
    at: datetime = datetime(2027, 1, 1, tzinfo=UTC)
    tags: list[str] = field(default_factory=list)


class Box(Scripted):
    label: str = ""
    items: parti.Map[str, Item]
    texts: parti.Map[str, str]
    notes: parti.Log[str]


class Script:
    """Calls one entity, in any release of its kind. Results are not encoded."""

    def __init__(self, box, key="k", proxy=None):
        self._proxy = proxy or (lambda: box.entity(box._kinds[0], key))

    async def turn(self, work):
        return await _call(self._proxy().turn, work)

    async def shared(self, work):
        return await _call(self._proxy().shared, work)

    def watch(self, work):
        _WORK[id(work)] = work
        return self._proxy().watch(id(work))

    async def put(self, name, entries):
        await self.turn(lambda entity: put(getattr(entity, name), entries))

    async def all(self, name):
        return await self.shared(lambda entity: getattr(entity, name).page(limit=1_000))


def put(target, entries):
    for key, value in entries.items():
        target[key] = value


async def _call(method, work):
    token = object()
    _WORK[id(token)] = work
    try:
        await method(id(token))
        return _RESULTS.pop(id(token))
    finally:
        del _WORK[id(token)]
