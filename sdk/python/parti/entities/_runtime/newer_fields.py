"""Tells whether a saved field that this code does not declare has its default.

Only code that declares a field knows its default, so the record of releases has a hash of it. That
costs a turn nothing, and also serves rows that were saved before. A value counts as the default
only if all releases that declare the field agree, because any of them may run again.
"""

from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from typing import Any

from parti._serving.handler import GiveBack
from parti.entities import _limits as limits
from parti.entities._model.kinds import Kind
from parti.entities._runtime.batcher import Batcher
from parti.entities._runtime.common import Common
from parti.entities._runtime.database_errors import DatabaseUnavailableError
from parti.entities._runtime.records import HeldPartition
from parti.entities._runtime.release_history import History, Release, digest_of


class DeclaredFields:
    """What the recorded releases declare. Those of 0.15 are left out, as they list no defaults."""

    def __init__(self, rows: Sequence[bytes] = ()) -> None:
        self._set(rows)

    def _set(self, rows: Sequence[bytes]) -> None:
        self._releases = [x for x in History(rows).recorded if x.serial is not None]
        self._digests: dict[tuple[str, str, str], set[str]] = {}  # of the fields that they declare

    def inform_conversions(self, kinds: Iterable[object]) -> None:
        """Let the conversions of Python classes skip the undeclared fields that hold nothing."""
        for kind in (x for one in kinds if isinstance(one, Kind) for x in one.history):
            if kind.step:
                kind.step.has_default = partial(self.has_default, kind.name)

    def is_declared(self, kind: str, version: int, place: str, name: str) -> bool:
        """Return whether any release of a kind's version declares a field."""
        same = (x for x in self._releases if kind in x.kinds and x.kinds[kind].version == version)
        return any(_digest(x, kind, place, name) is not None for x in same)

    def has_default(self, kind: str, place: str, name: str, value: Any) -> bool:
        """Return whether a decoded value is known to be the default of a field."""
        digests = self._digests.get((kind, place, name)) or {*self._declared(kind, place, name)}
        if digests:
            self._digests[kind, place, name] = digests
        return digests == {digest_of(value)}

    def _declared(self, kind: str, place: str, name: str) -> Iterator[str]:
        """Yield each release's digest. One that lacks a class may have it under a new name."""
        releases = [x for x in self._releases if kind in x.kinds]
        having = [x.kinds[kind].fields for x in releases if place in x.kinds[kind].fields]
        beside = {other for fields in having for other in fields}
        for release in releases:
            fields, places = release.kinds[kind].fields, [place]
            if place.startswith("(") and place not in fields:
                places = [x for x in fields if having and x.startswith("(") and x not in beside]
            digests = (_digest(release, kind, at, name) for at in places)
            yield from (x for x in digests if x is not None)


class NewerFields(DeclaredFields):
    """Follows the record of releases while a worker runs."""

    def __init__(self, common: Common) -> None:
        super().__init__()
        self._common = common
        self._reads = Batcher[None, None](common, lambda _: self._read())

    async def refresh(self, held: HeldPartition) -> None:
        """Read the releases once after a take, since only earlier owners ran other code."""
        if not held.knows_releases:
            try:
                await self._reads.ask(None)
            except DatabaseUnavailableError as error:
                raise GiveBack(str(error), after=limits.GIVE_BACK_S) from None
            held.knows_releases = True

    async def _read(self) -> None:
        self._set(await self._common.database.releases())


def _digest(release: Release, kind: str, place: str, name: str) -> str | None:
    """Return the hash of a field's constant default, "" if it has none, or None without a field."""
    if name in release.computed.get(kind, {}).get(place, ()):
        return ""
    is_listed = name in release.kinds[kind].fields.get(place, ())
    return release.defaults.get(kind, {}).get(place, {}).get(name, "" if is_listed else None)
