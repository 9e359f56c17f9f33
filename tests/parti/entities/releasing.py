"""Starts releases and saves entities without a sandbox, which would take far longer."""

import time
from dataclasses import field, make_dataclass

import parti
from parti.entities._model.kinds import kind_for
from parti.entities._model.unknown_fields import UnknownFields
from parti.entities._runtime.common import Common
from parti.entities._runtime.releases import Releases, RenamedError
from parti.entities.stores.sqlite import MemoryStore


def entity(fields, name="Box", **more):
    """Return an entity class. `fields` has the annotation and the default of each name."""
    body = {"__annotations__": {x: hint for x, (hint, _) in fields.items()}}
    body |= {x: default for x, (_, default) in fields.items()}
    return type(name, (parti.Entity,), body | more)


def record(name, *names):
    """Return a dataclass whose fields are numbers with the default 0."""
    return make_dataclass(name, [(x, int, field(default=0)) for x in names])


class Database:
    """An entity database in memory."""

    def __init__(self):
        self.store = MemoryStore()

    async def refusal(self, *classes, retired=()):
        """Start and record a release; return its error, or "" if it has started."""
        kinds = {kind_for(x).name: kind_for(x) for x in classes}
        releases = Releases(Common(self.store, time.time, print), kinds, retired)
        try:
            await releases.check()
        except RenamedError as error:
            return str(error)
        await releases.record()
        return ""

    async def save(self, cls, key="k", change=None, **assigned):
        """Save an entity as a turn would that calls `change` and assigns fields."""
        kind = kind_for(cls)
        saved = (await self.store.load([(kind.name, key)])).get((kind.name, key))
        before, unknown = kind.restored(*saved) if saved else (kind.initial(), b"")
        values = kind.state.decode(before)
        carried = UnknownFields(kind.state, values, before, unknown) if unknown else None
        values |= assigned
        if change:
            change(values)
        state = kind.state.encode(values)
        data = carried.saved_form(values, state)[0] if carried else kind.saved_form(state)
        await self.put(kind.name, key, kind.version, data)

    async def put(self, *row):
        query = "REPLACE INTO parti_entity (kind, key, version, data) VALUES (?, ?, ?, ?)"
        await self.store._write(lambda database: database.execute(query, row).close())
