"""Records the kinds and fields that releases have served, and refuses a release with a rename.

In saved data, a rename looks like a removal and an addition, and the new name reads as a default.
So a release may add names or drop names, as a rollback does, but may not do both in one place.
`docs/reference/stored-formats.md` describes the record.
"""

import contextlib
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Final

import msgspec

from parti.entities._runtime.code import ServedKind
from parti.entities._runtime.common import Common
from parti.entities._runtime.database_errors import DatabaseUnavailableError


class RenamedError(TypeError):
    """A release would read saved data as defaults, because it has another name for that data."""


class _Kind(msgspec.Struct):
    version: int
    fields: dict[str, list[str]]  # as `ServedKind.field_names`


class Release(msgspec.Struct):
    """What one release of an application serves."""

    kinds: dict[str, _Kind]
    retired: list[str] = []


_encode: Final = msgspec.json.Encoder(order="sorted").encode
_decode: Final = msgspec.json.Decoder(Release).decode


class Releases:
    """Compares a worker's release with those in its database, and adds it to them."""

    def __init__(
        self, common: Common, kinds: Mapping[str, ServedKind], retired: Collection[str]
    ) -> None:
        if both := kinds.keys() & {*retired}:
            raise ValueError(f"the kind {min(both)} is both served and retired")
        self._common = common
        self._kinds = kinds
        self._own = Release({name: _described(x) for name, x in kinds.items()}, sorted({*retired}))
        self._is_recorded = False

    async def check(self) -> None:
        """Raise RenamedError for an unconverted change, or DatabaseUnavailableError."""
        common = self._common
        if recorded := [*map(_decode, await common.ask(common.database.releases()))]:
            saved = await common.ask(common.database.kinds())
            found = [*renames(self._own, recorded, saved)]
            # A version that has run must stay as it is: a new function could convert data twice.
            for name in sorted(self._kinds.keys() & {*saved}):
                if versions := [x.kinds[name].version for x in recorded if name in x.kinds]:
                    found += self._kinds[name].missing_functions(max(versions))
            if found:
                raise RenamedError("; ".join(dict.fromkeys(found)))

    async def record(self) -> None:
        """Add the release unless that is done. Call it only for the cluster's own database."""
        if not self._is_recorded:
            with contextlib.suppress(DatabaseUnavailableError):  # logged, and the caller retries
                await self._common.ask(self._common.database.add_release(_encode(self._own)))
                self._is_recorded = True


def renames(own: Release, recorded: Sequence[Release], saved: Collection[str]) -> Iterator[str]:
    """Yield an error for each possible rename that affects one of the `saved` kinds."""
    known = {name for release in recorded for name in release.kinds}
    retired = {name for release in (own, *recorded) for name in release.retired}
    gone = known.intersection(saved) - own.kinds.keys() - retired
    if gone and (new := own.kinds.keys() - known - {*saved}):
        yield (
            f"this release drops the kind {_listed(gone)}, which has saved entities, and adds "
            f"{_listed(new)}: if that is a rename, keep the saved name, as in name={min(gone)!r}. "
            f"Otherwise erase those entities, serve both kinds for one release, or give "
            f"EntityWorker retired={sorted(gone)}"
        )
    for name in sorted(own.kinds.keys() & {*saved}):
        kind = own.kinds[name]
        earlier = [x.kinds[name] for x in recorded if name in x.kinds]
        for place, fields in kind.fields.items():
            others = (x.fields.get(place) for x in earlier if x.version == kind.version)
            if change := _renamed({*fields}, [{*x} for x in others if x is not None]):
                where = f"{name}.{place}" if place and place[0] != "(" else f"{name} {place}"
                yield (
                    f"this release drops the field {_listed(change[0])} of {where.strip()} and "
                    f"adds {_listed(change[1])}, so saved values would read as defaults: raise "
                    "the kind's version and convert them, or keep the field"
                )


def _renamed(own: set[str], earlier: list[set[str]]) -> tuple[set[str], set[str]] | None:
    """Return the names that a release drops and adds, compared with any one of the earlier ones.

    Those are in the order of their last starts. If a later one differs from one of them in that
    way, the kind had no entities then, so that one no longer counts.
    """
    for at, one in enumerate(earlier):
        is_settled = any(one - later and later - one for later in earlier[at + 1 :])
        if not is_settled and (gone := one - own) and (new := own - one):
            return gone, new
    return None


def _described(kind: ServedKind) -> _Kind:
    return _Kind(kind.version, {place: sorted(x) for place, x in kind.field_names().items()})


def _listed(names: Collection[str]) -> str:
    return ", ".join(f"`{name}`" for name in sorted(names))
