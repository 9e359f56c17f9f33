"""Carries the saved data that this code does not read through one turn."""

from operator import is_

from parti.entities._model import saved_fields
from parti.entities._model.state import StateCodec, Values
from parti.entities._model.values.codec import Codec, Forms
from parti.entities._model.values.located import objects_in
from parti.entities._model.values.owners import HasDefault, Owners
from parti.entities._model.values.plain import pack
from parti.entities._model.values.unions import names_in


class UnknownFieldsError(TypeError):
    """A turn would lose saved data that this code does not read. Newer code can run it.

    `saved` is a part of the entity's unknown data, which it has as long as it has that data.
    """

    def __init__(self, text: str, saved: bytes) -> None:
        super().__init__(text)
        self.saved = saved


class UnknownFields:
    """Notes an entity's unknown data when a turn begins, and adds it to the turn's new state."""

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
        self._has_default = has_default
        self._before = saved_fields.split(state, codec.name)
        self._stored = saved_fields.split(unknown, codec.name)
        nested = [name for name in self._stored if name in codec.codecs]
        self._owners = Owners(values[name] for name in codec.codecs if nested)
        self._objects = {name: [*objects_in(values[name])] for name in nested}
        self._unowned = set()  # fields with unknown data outside of records and dicts
        for name in nested:
            self._owners.note(values[name], stored := self._stored[name])
            noted = self._owners.into_plain(values[name], self._before[name].plain)
            if codec.codecs[name].unread(stored.plain, noted):
                self._unowned.add(name)
        self._entries: list[object] = []  # what the turn has appended to logs

    def entry_form(self, codec: Codec, entry: object, data: bytes) -> bytes | None:
        """Return the data of a log's new entry with its unknown fields, or None if it has none."""
        self._entries.append(entry)
        [(name, forms)] = saved_fields.split(data).items()
        found = self._with_owned(codec, entry, forms)
        return saved_fields.joined({name: found}) if found else None

    def saved_form(self, values: Values, state: bytes) -> tuple[bytes, bytes]:
        """Return the bytes to save for the turn's state, and the unknown data for the next turn.

        Raises UnknownFieldsError if the turn has replaced an object in which such data is set.
        """
        codecs = self._codec.codecs
        forms = saved_fields.split(state, self._codec.name)
        kept = {name: one for name, one in self._stored.items() if name not in codecs}
        if self._objects:
            left = [self._entries, *(values[x] for x in codecs)]
            if replaced := self._owners.replaced(left, self._has_default):
                cls, key, value = replaced
                raise UnknownFieldsError(
                    f"the turn replaces a {cls.__name__} of {self._codec.name} that has "
                    f"the saved field `{key!s:.80}`, which this code does not declare: "
                    "deploy code that declares it, or edit the object in place",
                    pack(key) + pack(value),
                )
            for name in codecs:
                if found := self._with_unknown(name, values[name], forms[name]):
                    kept[name] = found
        own = {x: one._replace(members=codecs[x].unions.table) for x, one in forms.items()}
        return saved_fields.joined(own | kept), saved_fields.joined(kept) if kept else b""

    def _with_unknown(self, name: str, value: object, forms: Forms) -> Forms | None:
        """Return the forms of a field with its unknown data, or None if it has none."""
        is_same = name in self._objects and forms == self._before[name]
        if is_same and all(map(is_, objects_in(value), self._objects[name])):
            return self._stored[name]
        if name in self._unowned:
            raise UnknownFieldsError(
                f"the turn changes {self._codec.name}.{name}, which has saved data that this code "
                "does not declare: deploy code that declares it",
                pack(name),
            )
        return self._with_owned(self._codec.codecs[name], value, forms)

    def _with_owned(self, codec: Codec, value: object, forms: Forms) -> Forms | None:
        """Return a value's forms with the unknown fields of its objects, if they have any."""
        if not (owners := self._owners.among(value)):
            return None
        tables = [one.members for one in self._stored.values()]
        plain = self._owners.into_plain(value, forms.plain)
        # With its unknown fields, a member of a union may look like another, so name its class.
        members = codec.unions.names.union(*map(names_in, tables))
        if forms.exact or any(
            type(x).__name__ in members or self._owners.has_exact(x) for x in owners
        ):
            return Forms(
                plain, self._owners.into_exact(value, forms.exact or codec.exact_form(value))
            )
        return Forms(plain, members=codec.unions.extended(tables))
