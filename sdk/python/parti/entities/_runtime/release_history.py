"""The record of the releases that have served a database, and what a new one would rename.

In saved data, a rename looks like a removal and an addition, and the new name reads as a default.
The record only tells which names a release drops and adds. Whether a dropped name has saved values
is for `dropped_values.py` to find out. `docs/reference/stored-formats.md` describes the record.
"""

import copy
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

import msgspec
from xxhash import xxh3_64_hexdigest

from parti.entities._model.field_names import Place

type Name = tuple[str, str]  # a place, as in `ServedKind.places`, and the name of a field


class KindRecord(msgspec.Struct, omit_defaults=True):
    """One kind of a release."""

    version: int
    fields: dict[str, list[str]]  # by place
    upgrades: bool = True  # False only above version 1


class Release(msgspec.Struct):
    """What one release of an application serves. Records of 0.15 have only the first two fields."""

    kinds: dict[str, KindRecord]
    retired: list[str] = []
    serial: int | None = None  # orders the releases by their first starts
    defaults: dict[str, dict[str, dict[str, str]]] = {}  # their digests, by kind, place and name
    # By kind and place, the fields whose default may differ from one object to the next.
    computed: dict[str, dict[str, list[str]]] = {}
    replaced: dict[str, list[Name]] = {}  # by kind: what it has dropped, because that had no values


@dataclass
class Change:
    """The names that a kind drops and adds, compared with releases for which it does both."""

    dropped: set[Name] = field(default_factory=set)
    added: set[Name] = field(default_factory=set)
    defaults: dict[Name, str] = field(default_factory=dict)  # the digests for dropped names
    names_ever: dict[str, set[str]] = field(default_factory=lambda: defaultdict(set))  # by place
    may_be_rollback: bool = False  # it brings replaced names back, or a release of 0.15 may have


_encode: Final = msgspec.json.Encoder(order="sorted").encode
_decode: Final = msgspec.json.Decoder(Release).decode


class History:
    """The recorded releases, in the order of their last starts.

    A release is *rolled back* if one that first ran before it has started since. Its additions
    are then no longer read, so a later release that lacks them drops nothing.
    """

    def __init__(self, rows: Sequence[bytes]) -> None:
        self.recorded = [*map(_decode, rows)]
        # 0.15 did not record first starts, so the last ones stand for them.
        unnumbered = iter(range(len(rows)))
        self._serials = [next(unnumbered) if x.serial is None else x.serial for x in self.recorded]
        self._standing = [
            one
            for at, one in enumerate(self.recorded)
            if self._serials[at] == min(self._serials[at:])
        ]

    def row_for(self, own: Release) -> bytes:
        """Return the row to add for a release.

        A default that differs from the recorded one gets the digest "". So a computed default adds
        one more row, and not one for each start.
        """
        pairs = zip(self._serials, self.recorded, strict=True)
        same = [(serial, x) for serial, x in pairs if self._has_same_names(own, x)]
        serial = min((x for x, _ in same), default=max(self._serials, default=-1) + 1)
        defaults = copy.deepcopy(own.defaults)
        for kind, places in defaults.items():
            for place, digests in places.items():
                for name, digest in digests.items():
                    if _digests((x for _, x in same), kind, (place, name)) - {digest}:
                        digests[name] = ""
        replaced = {kind: x for _, one in same for kind, x in one.replaced.items()} or own.replaced
        row = msgspec.structs.replace(own, serial=serial, defaults=defaults, replaced=replaced)
        return _encode(row)

    def highest_version(self, kind: str) -> int:
        """Return the highest recorded version of a kind, or 0."""
        return max((x.version for x in self._records(kind)), default=0)

    def renamed_kinds(self, own: Release, saved: Collection[str]) -> tuple[set[str], set[str]]:
        """Return the kinds with saved entities that a release drops, and those that it adds."""
        known = {name for release in self.recorded for name in release.kinds}
        retired = {name for release in (own, *self.recorded) for name in release.retired}
        served = {name for release in self._standing for name in release.kinds if name in saved}
        return served - own.kinds.keys() - retired, own.kinds.keys() - known - {*saved}

    def change(self, kind: str, own: KindRecord, places: Mapping[str, Place]) -> Change:
        """Return what may be renamed in a kind.

        A version without a conversion reads the data of the one before it, so both are compared.
        A release that has served before is compared only where one name has replaced another.
        """
        records = [x for x in self._records(kind) if x.version <= own.version]
        lowest = max((x.version for x in (own, *records) if x.upgrades), default=1)
        has_served = any(self._is_same(kind, own, x) for x in records)
        replaced = {name for x in self.recorded for name in x.replaced.get(kind, ())}
        change = Change()
        for release in self._standing:
            one = release.kinds.get(kind)
            if one and lowest <= one.version <= own.version and (added := _only_in(own, one)):
                unsettled = self._unsettled(release, kind, own)
                dropped = {x for x in unsettled if x[1] not in places[x[0]].aliases}
                if has_served and not (added & replaced or release.serial is None):
                    dropped &= replaced
                if dropped:
                    change.dropped |= dropped
                    change.added |= added
        change.may_be_rollback = has_served and not change.dropped & replaced
        for place, names in (pair for x in (own, *records) for pair in x.fields.items()):
            change.names_ever[place].update(names)
        for name in change.dropped:
            if len(digests := _digests(self.recorded, kind, name)) == 1:
                change.defaults[name] = digests.pop()
        return change

    def removed_fields(self, kind: str, own: KindRecord) -> set[Name]:
        """Return the fields that the kind's last release had, unless this one is a rollback."""
        records = [*self._records(kind)]
        has_served = any(self._is_same(kind, own, x) for x in records)
        if not records or (has_served and own.version <= records[-1].version):
            return set()
        return _only_in(records[-1], own)

    def _is_same(self, kind: str, own: KindRecord, other: KindRecord) -> bool:
        """Return whether a record has the same names wherever any release has had others.

        A record that does not describe such a place, as one of an older SDK, proves nothing.
        """
        varying = {
            place
            for one in self._records(kind)
            for place in one.fields.keys() & own.fields.keys()
            if one.fields[place] != own.fields[place]
        }
        return own.version == other.version and all(
            other.fields.get(place) == own.fields[place] for place in varying
        )

    def _has_same_names(self, own: Release, other: Release) -> bool:
        return own.kinds.keys() == other.kinds.keys() and all(
            self._is_same(name, kind, other.kinds[name]) for name, kind in own.kinds.items()
        )

    def _records(self, kind: str) -> Iterator[KindRecord]:
        return (x.kinds[kind] for x in self.recorded if kind in x.kinds)

    def _unsettled(self, release: Release, kind: str, own: KindRecord) -> set[Name]:
        """Return the dropped names, without those that a later release has already replaced."""
        one = release.kinds[kind]
        dropped = _only_in(one, own)
        for other in reversed(self.recorded):
            if other is release or not dropped:
                break
            later = other.kinds.get(kind)
            if later and one.version <= later.version <= own.version and _only_in(later, one):
                dropped -= _only_in(one, later)
        return dropped


def digest_of(plain: Any) -> str:
    """Return a hash of a decoded value, which ignores the order of keys and the type of numbers."""
    return xxh3_64_hexdigest(_canonical(plain).encode())


def _canonical(plain: Any) -> str:
    if isinstance(plain, dict):
        return f"{{{','.join(sorted(map(_canonical, plain.items())))}}}"
    if isinstance(plain, list | tuple):
        return f"[{','.join(map(_canonical, plain))}]"
    return ascii(int(plain) if isinstance(plain, float) and plain.is_integer() else plain)


def _digests(releases: Iterable[Release], kind: str, name: Name) -> set[str]:
    """Return the digests that releases have recorded for the default of a field."""
    places = (x.defaults.get(kind, {}).get(name[0], {}) for x in releases)
    return {x[name[1]] for x in places if name[1] in x}


def _only_in(one: KindRecord, other: KindRecord) -> set[Name]:
    """Return the names that only the first has, at the places that both describe."""
    both = (x for x in one.fields.keys() & other.fields.keys() if one.fields[x] != other.fields[x])
    return {(x, name) for x in both for name in {*one.fields[x]}.difference(other.fields[x])}
