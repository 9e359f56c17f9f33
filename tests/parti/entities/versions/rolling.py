"""Runs the callers and workers of two adjacent generated versions together, as an update does.

Real proxies call a real worker. Each direction reads values as a result and as chunks, edits them
and writes them back. Both versions send tells, which must run in their order.
"""

from __future__ import annotations

import contextlib
import itertools
import sys

import parti
from parti.entities._model.answers import ANSWERS
from parti.entities._model.proxy import Proxy
from parti.entities.stores.sqlite import MemoryStore
from parti.entities.testing import Sandbox

TELLS = []  # what `Sender` sends next: a release, with the arguments of `tell`


class Sender(parti.Entity):
    async def send(self) -> None:
        served = sys.modules["shop"]
        for release, *arguments in TELLS:
            sys.modules["shop"] = release.module
            self.tell(release.module.Account.note, *arguments)
        sys.modules["shop"] = served


class WaitsError(Exception):
    """The worker has answered "busy", so a caller would repeat its call until the update."""


class _Transport:
    """Gives the name `shop` to the module of the side that runs, as two processes would have it."""

    def __init__(self, client, caller, worker):
        self.client, self.caller, self.worker = client, caller.module, worker.module
        sys.modules["shop"] = self.caller

    async def send(self, **message):
        sys.modules["shop"] = self.worker
        reply = await self.client.send(**message)
        if ANSWERS.unpack(reply.payload).busy:
            raise WaitsError
        sys.modules["shop"] = self.caller
        return reply

    async def stream(self, **message):
        sys.modules["shop"] = self.worker
        async with self.client.stream(**message) as stream:
            chunks = [chunk async for chunk in stream]
        sys.modules["shop"] = self.caller
        for chunk in chunks:
            yield chunk


class _StoreOfManyApplications(MemoryStore):
    """Records no releases, because the classes of two series would look like renames."""

    async def add_release(self, data):
        pass


class Cluster(Sandbox):
    """One sandbox for many updates, because starting one costs more than a series."""

    def __init__(self):
        super().__init__(Sender, partitions=1, store=_StoreOfManyApplications())
        self._keys = map(str, itertools.count())

    async def roll(self, old, new, random, counts):
        """Update the worker while both releases call it; raise if a value or an order is lost."""
        edited, told, later = itertools.islice(self._keys, 3)
        await self._deploy(old)
        values, meaning = _values(old, random)
        await self._of(old, edited).put(values)
        meaning = new.expected(meaning)
        read = await self._read(new, edited, meaning)
        try:
            await self._of(new, edited).refuse()
        except parti.EntityError as error:
            _compare("an older error", new.meaning(error.args[0]), meaning)
        waits = True
        with contextlib.suppress(WaitsError):
            await self._of(new, edited).put(read[::-1])
            waits = False
        sent = await self._tell(told, [new, old, new], random)

        await self._deploy(new)
        if waits:
            await self._of(new, edited).put(read[::-1])
            counts["calls that waited"] += 1
        _compare("a newer edit", new.meaning(await self._of(new, edited).get()), meaning[::-1])
        await self.advance(2)
        _compare("the order of tells", await self._of(new, told).order(), [0, 1, 2])
        _compare("tells", new.meaning(await self._of(new, told).get()), new.expected(sent))
        try:
            await self._edit_as_older(old, new, later, random)
        except AssertionError, parti.PartiError:
            if not new.accepted_results:
                raise
            counts["accepted results, and misread"] += 1
        counts[f"updates with {'accepted' if new.accepted_results else 'unchanged'} results"] += 1

    async def _edit_as_older(self, old, new, key, random):
        values, meaning = _values(new, random)
        await self._of(new, key).put(values)
        read = await self._read(old, key, old.expected(meaning))
        await self._of(old, key).put(read[::-1])
        _compare("an older edit", new.meaning(await self._of(new, key).get()), meaning[::-1])

    async def _read(self, caller, key, meaning):
        what = f"version {self._served.kind.version}, read by {caller.kind.version}"
        values = await self._of(caller, key).get()
        _compare(f"a result of {what}", caller.meaning(values), meaning)
        chunks = [chunk async for chunk in self._of(caller, key).each()]
        _compare(f"chunks of {what}", caller.meaning(chunks), meaning)
        return values

    async def _tell(self, key, senders, random):
        TELLS.clear()
        meanings = []
        for number, release in enumerate(senders):
            values, meaning = _values(release, random)
            TELLS.append((release, key, number, values[0]))
            meanings.append(meaning[0])
        sys.modules["shop"] = self._served.module
        await self.entity(Sender, "sender").send()
        await self.advance()
        return meanings

    async def _deploy(self, release):
        self._served, sys.modules["shop"] = release, release.module
        await self.restart(Sender, release.kind.cls)
        await self.advance()

    def _of(self, caller, key):
        return Proxy(_Transport(self.client, caller, self._served), caller.kind.cls, key, None, 30)


def _values(release, random):
    place = next(x for x in release.program.places.fields.values() if x.name == "held")
    values = [release.value(random, place.type) for _ in range(3)]
    return values, release.meaning(values)


def _compare(what, found, expected):
    assert repr(found) == repr(expected), f"{what}: read {found}\nnot  {expected}"
