"""Carries the saved data that this code does not read through one turn."""

from collections.abc import Iterable
from itertools import chain
from operator import is_
from typing import NamedTuple

from parti.entities._model import saved_fields
from parti.entities._model.maps import EntryMark
from parti.entities._model.state import StateCodec, Values
from parti.entities._model.values.codec import Codec, Forms
from parti.entities._model.values.located import objects_in
from parti.entities._model.values.owners import HasDefault, Owners, is_typed
from parti.entities._model.values.plain import pack
from parti.entities._model.values.unions import names_in


class UnknownFieldsError(TypeError):
    """A turn would lose saved data that this code does not read. Newer code can run it.

    `saved` is a part of the entity's unknown data, which it has as long as it has that data.
    `entry` is set if the data is in an entry of a map instead.
    """

    def __init__(self, text: str, saved: bytes, entry: EntryMark | None = None) -> None:
        super().__init__(text)
        self.saved = saved
        self.entry = entry


class Noted(NamedTuple):
    """A field or an entry with unknown data, as the turn has got it."""

    stored: Forms  # with that data
    before: Forms  # without it
    objects: list[object]
    is_owned: bool  # all of the data is within records and dicts
    entry: EntryMark | None = None  # None for a field

    def has(self, objects: list[object]) -> bool:
        """Return whether the objects of a value with the same encoding are in their old places."""
        return all(map(is_, objects, self.objects))


class _Walked(NamedTuple):
    """A value with the records and dicts within it."""

    value: object
    objects: list[object]
    typed: bool  # it has exactly its annotated types


def _walked(value: object, *, typed: bool = False) -> _Walked:
    return _Walked(value, [*objects_in(value, typed=typed)], typed)


class UnknownFields:
    """Notes the unknown data of a turn's state and entries, and adds it to what the turn saves."""

    def __init__(
        self,
        codec: StateCodec,
        values: Values,
        state: bytes,
        unknown: bytes,
        has_default: HasDefault = lambda _cls, _key, _value: False,
    ) -> None:
        """`values` were decoded from `state`, and `unknown` is what `Loader.load` returned."""
        self._codec = codec
        self.has_default = has_default
        self._stored = saved_fields.split(unknown, codec.name) if unknown else {}
        self._tables = dict.fromkeys(one.members for one in self._stored.values())
        self._owners = Owners()
        self.knows_objects = False  # whether the objects in the fields have been noted
        self._noted: dict[str, Noted] = {}
        if nested := [name for name in self._stored if name in codec.codecs]:
            self.knows_objects = True
            before = saved_fields.split(state, codec.name)
            typed = {x: is_typed(one, before[x]) for x, one in codec.codecs.items()}
            objects = {x: self._owners.add(values[x], typed=typed[x]) for x in codec.codecs}
            for x in nested:
                stored = self._stored[x]
                is_owned = self._owners.note(
                    codec.codecs[x], values[x], stored, before[x].plain, typed=typed[x]
                )
                self._noted[x] = Noted(stored, before[x], objects[x], is_owned)
        self._fetched: list[Noted] = []  # the entries of maps
        self._entries: list[object] = []  # what the turn has written to logs and maps
        self.in_maps: list[object] = []  # the values that maps have when the turn ends

    def note_objects(self, values: Iterable[object]) -> None:
        """Note the objects that the turn has not constructed, before any with unknown data."""
        self._owners.add([*values])
        self.knows_objects = True

    def note_entry(
        self, codec: Codec, value: object, state: bytes, unknown: bytes, entry: EntryMark
    ) -> Noted | None:
        """Note a map's value that the turn has fetched, with the results of `Loader.load`."""
        objects = self._owners.add(value)
        if not unknown:
            return None
        [stored], [before] = (saved_fields.split(data).values() for data in (unknown, state))
        self._tables[stored.members] = None
        is_owned = self._owners.note(codec, value, stored, before.plain)
        self._fetched.append(Noted(stored, before, objects, is_owned, entry))
        return self._fetched[-1]

    def has_moved(self, value: object, noted: Noted | None) -> bool:
        """Return whether a value whose encoding is unchanged may have other unknown data now."""
        objects = [*objects_in(value)]
        return not noted.has(objects) if noted else bool(self._owners.among(objects))

    def entry_form(
        self, codec: Codec, entry: object, data: bytes, noted: Noted | None = None
    ) -> bytes | None:
        """Return the data of an entry with its unknown fields, or None if it has none."""
        self._entries.append(entry)
        [(name, forms)] = saved_fields.split(data).items()
        found = self._with_unknown(name, codec, _walked(entry), forms, noted)
        return saved_fields.joined({name: found}) if found else None

    def saved_form(self, values: Values, state: bytes) -> tuple[bytes, bytes]:
        """Return the bytes to save for the turn's state, and the unknown data for the next turn.

        Raises UnknownFieldsError if the turn has replaced an object in which such data is set.
        """
        codecs = self._codec.codecs
        forms = saved_fields.split(state, self._codec.name)
        kept = {name: one for name, one in self._stored.items() if name not in codecs}
        if self.knows_objects:
            fields = {x: _walked(values[x], typed=is_typed(codecs[x], forms[x])) for x in codecs}
            left = [*objects_in([self._entries, self.in_maps])]
            left += chain.from_iterable(one.objects for one in fields.values())
            if replaced := self._owners.replaced(left, self.has_default):
                owner, key, value = replaced
                entries = (x.entry for x in self._fetched if id(owner) in map(id, x.objects))
                raise UnknownFieldsError(
                    f"the turn replaces a {type(owner).__name__} of {self._codec.name} that has "
                    f"the saved field `{key!s:.80}`, which this code does not declare: "
                    "deploy code that declares it, or edit the object in place",
                    pack(key) + pack(value),
                    next(entries, None),
                )
            for name, codec in codecs.items():
                noted = self._noted.get(name)
                if found := self._with_unknown(name, codec, fields[name], forms[name], noted):
                    kept[name] = found
        own = {x: one._replace(members=codecs[x].unions.table) for x, one in forms.items()}
        return saved_fields.joined(own | kept), saved_fields.joined(kept) if kept else b""

    def _with_unknown(
        self, name: str, codec: Codec, walked: _Walked, forms: Forms, noted: Noted | None
    ) -> Forms | None:
        """Return the forms of a field or entry with its unknown data, or None if it has none."""
        if noted and forms == noted.before and noted.has(walked.objects):
            return noted.stored
        if noted and not noted.is_owned:
            raise UnknownFieldsError(
                f"the turn changes {self._codec.name}.{name}, which has saved data that this code "
                "does not declare: deploy code that declares it",
                pack(name),
                noted.entry,
            )
        return self._with_owned(codec, walked, forms)

    def _with_owned(self, codec: Codec, walked: _Walked, forms: Forms) -> Forms | None:
        """Return a value's forms with the unknown fields of its objects, if they have any."""
        value, objects, typed = walked
        if not (owners := self._owners.among(objects)):
            return None
        plain = self._owners.into_plain(value, forms.plain, typed=typed)
        # With its unknown fields, a member of a union may look like another, so name its class.
        members = codec.unions.names.union(*map(names_in, self._tables))
        is_member = any(cls.__name__ in members for cls in {*map(type, owners)})
        if forms.exact or is_member or self._owners.have_exact(owners):
            return Forms(
                plain, self._owners.into_exact(value, forms.exact or codec.exact_form(value))
            )
        return Forms(plain, members=codec.unions.extended(self._tables))
