"""Reads all rows of one map, and tells the entries from the rows that no entity has any more."""

from collections.abc import AsyncIterator
from dataclasses import dataclass, field

import msgspec

from parti.entities._model.maps import generation_of, is_map
from parti.entities._runtime.logs import Row
from parti.entities.stores import Saved
from parti.entities.stores._map_rows import EntryId, MapName, entry_id
from parti.entities.stores._scan import Scan


@dataclass
class ScannedMap:
    """One pass over the rows of a map, which holds a page of them at a time.

    Without a snapshot, the order of the queries matters. A header is dropped in the commit that
    saves its deletion, and that ends after the last row. So a row that is still there after
    neither was found is orphaned.
    """

    scan: Scan
    rows_kind: str
    map: MapName
    _judged: str = field(default="", init=False)  # the last generation that had no header

    async def rows(self) -> AsyncIterator[tuple[EntryId, Saved | None]]:
        """Yield each entry, and one row without data for each orphaned generation."""
        async for page in self.scan.pages(self.rows_kind):
            ids = [entry_id(key) for key, _ in page]
            current = await self._generations([*dict.fromkeys(x.key for x in ids)])
            for one, (key, saved) in zip(ids, page, strict=True):
                if current[one.key] == one.generation:
                    yield one, saved
                elif current[one.key] is not None and await self._is_orphaned(one, key):
                    yield one, None

    def deletion(self, generation: str) -> str:
        """Return the SQL that deletes the rows of a generation, which is random and hexadecimal."""
        kind = self.rows_kind.replace("'", "''")
        return f"DELETE FROM parti_entity WHERE kind = '{kind}' AND key LIKE '%{generation}%'"  # noqa: S608

    async def _generations(self, keys: list[str]) -> dict[str, str | None]:
        """Return the map's generation in each entity: "" without one, and None if unreadable."""
        found: dict[str, str | None] = {}
        while rest := [key for key in keys if key not in found]:
            for key, saved in (await self.scan.named(self.map.kind, rest)).items():
                try:
                    header = Row.of(saved).logs.get(self.map.name)
                    found[key] = generation_of(header) if header and is_map(header) else ""
                except msgspec.DecodeError:  # which the check of that entity reports
                    found[key] = None
        return found

    async def _is_orphaned(self, one: EntryId, row_key: str) -> bool:
        if one.generation == self._judged:
            return False
        self._judged = one.generation
        if await self.scan.has_due(self.rows_kind, one.key, one.generation):
            return False
        return (await self.scan.named(self.rows_kind, [row_key]))[row_key] is not None
