"""Converts the fields of one kind to the bytes that are saved, and back.

The bytes are a map from field names to plain forms. If a field needs an exact form, the map also
has the key `_parti`, which release 0.2 preserves like any field that it does not know. Each exact
form has a digest of its plain form, and is ignored once a worker of 0.2 has changed that field.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Collection, Iterator
from typing import Any, Final, NamedTuple

import msgspec
from msgspec import Raw
from xxhash import xxh3_64_digest

from parti.entities import _limits as limits
from parti.entities._model.json_forms import EXACT_KEY, is_json_state, state_as_msgpack
from parti.entities._model.values import copies, records, unknown
from parti.entities._model.values.codec import VALUE_ERRORS, Codec, warn_once
from parti.entities._model.values.compare import Comparison, same
from parti.entities._model.values.conform import Conformer
from parti.entities._model.values.decoding import Reader, build
from parti.entities._model.values.hints import mentioned
from parti.entities._model.values.ordinary import check_of
from parti.entities._model.values.plain import pack, unpack
from parti.entities._model.wire import state_within_limit, within_limit

Values = dict[str, Any]
Upgrade = Callable[[dict[str, Any]], dict[str, Any]]

_EXACT_MARK: Final = pack(EXACT_KEY)
_MAP: Final = Reader(dict[str, Raw])
# Decodes a map from field name to (digest of its ordinary encoding, type-exact encoding).
_EXACT_FORMS: Final = Reader(dict[str, tuple[bytes, bytes]])


class Forms(NamedTuple):
    """The encodings of one entity field: `plain` is ordinary MessagePack, and `exact` is an extra
    encoding that is set only if decoding `plain` would not restore the same value.
    """

    plain: bytes
    exact: bytes = b""


class StateCodec:
    """Encodes and decodes the fields of one kind. Errors are TypeErrors that name the field.

    An entry of a log is a state with one field; `of_entries` words the messages for that case.
    """

    def __init__(
        self,
        name: str,
        hints: dict[str, Any],
        defaults: dict[str, Callable[[], Any]],
        *,
        of_entries: bool = False,
    ) -> None:
        self._name = name
        self._subject = "an entry" if of_entries else "the state"
        self._hook = "`upgrade_entry`" if of_entries else "`upgrade`"
        self._defaults = defaults
        self._codecs = {field: Codec(hint, f"{name}.{field}") for field, hint in hints.items()}
        self._struct = Reader(msgspec.defstruct(name, list(hints.items())))
        self._is_ordinary = check_of(hints.values()) if self._struct.is_native else None
        # Find out whether decoding the state can run application code, such as a validator or
        # `__post_init__`. Only annotated classes such as dataclasses or pydantic models can have
        # it.
        self._has_hooks = self._is_ordinary is None and any(map(copies.has_records, hints.values()))
        self._kept = copies.KeptCopies()
        self._ordinary = copies.OrdinaryCopies(name, {} if self._is_ordinary is None else hints)

    def defaults(self) -> Values:
        """Return a dict with a freshly created default value for each field."""
        return {name: default() for name, default in self._defaults.items()}

    def encode(self, values: Values, before: bytes = b"") -> bytes:
        """Return bytes that decode to the same values. Converts `values` to their annotations.

        `before` is the state from which the values were decoded, if there is one.
        """
        if len(before) >= copies.STATE_BYTES_MIN and (state := self._changed(values, before)):
            return state
        try:
            state = pack(values)
            if self._is_ordinary is not None and self._is_ordinary(values.values()):
                within_limit(state, "state")
                if len(state) >= copies.ORDINARY_BYTES_MIN and before and state != before:
                    self._ordinary.keep(state, values, instead_of=before)
                return state
            decoded = msgspec.structs.astuple(self._struct.unpack(state))
            comparison = Comparison()
            if comparison.same([*values.values()], [*decoded]):
                if not comparison.aliased:
                    return within_limit(state, "state")
                self._warn_of_aliases()
        except VALUE_ERRORS:
            pass  # encoding is repeated field by field below, so that the error names the field
        conformer = Conformer()
        return _joined({name: self._forms(name, values, conformer) for name in self._codecs})

    def decode(self, state: bytes) -> Values:
        """Return new values from bytes that `encode` has returned."""
        if len(state) < copies.STATE_BYTES_MIN:
            return self._decoded(state)
        if self._is_ordinary is not None:
            return self._decoded_if_not_kept(state, self._is_ordinary)
        kept = self._kept.get(state)
        if kept is None:
            self._kept.keep(state, kept := self._decoded(state))
        values = {}
        for name in self._codecs:
            try:
                values[name] = copies.copied(kept[name])
            except copies.CannotCopyError:
                values[name] = self._field(name, self._split(state).get(name))
        return values

    def _decoded_if_not_kept(
        self, state: bytes, is_ordinary: Callable[[Collection[Any]], bool]
    ) -> Values:
        if len(state) < copies.ORDINARY_BYTES_MIN or not self._ordinary.has_containers:
            return self._decoded(state)
        values = self._ordinary.get(state)
        if values is None:
            values = self._decoded(state)
            if is_ordinary(values.values()):
                self._ordinary.keep(state, values)
        return values

    def _decoded(self, state: bytes) -> Values:
        if _EXACT_MARK not in state:
            try:
                values = msgspec.structs.asdict(self._struct.unpack(state))
                if not self._has_hooks or pack(values) == state:
                    return values
            except msgspec.DecodeError:
                pass  # decoding is repeated field by field below, so that the error names the field
        return self._values(self._split(state))

    def matches(self, attributes: Values, state: bytes) -> bool:
        """Return whether the fields among an entity's attributes are exactly those of a state."""
        values = [attributes.get(name, records.MISSING) for name in self._codecs]
        try:
            return same(values, [*self.decode(state).values()])
        except VALUE_ERRORS:
            return False

    def changed(self, attributes: Values, state: bytes) -> bool:
        """Return whether an entity's fields differ from an encoded state. Faster than `matches`,
        because fields with equal MessagePack encodings count as unchanged.
        """
        with contextlib.suppress(*VALUE_ERRORS):
            if pack({name: attributes[name] for name in self._codecs}) == state:
                return False
        return not self.matches(attributes, state)

    def load(self, data: bytes, upgrade: Upgrade | None) -> tuple[bytes, bytes]:
        """Return saved data as this code encodes it, and the `kept` for `with_unknown`.

        The second item is empty if this code knows all of the data.
        """
        if is_json_state(data):
            data = state_as_msgpack(data, self._codecs)
        if upgrade is None and _EXACT_MARK not in data:
            with contextlib.suppress(msgspec.DecodeError):
                if pack(self._struct.unpack(data)) == data:
                    return data, b""
        stored = self._split(data)
        if upgrade is None:
            state = self.encode(self._values(stored))
        else:
            state, stored = self._upgraded(stored, upgrade)
        known = self._split(state)
        kept = {name: one for name, one in stored.items() if self._has_unknown(name, one, known)}
        return state, _joined(kept) if kept else b""

    def warn_of_unknown(self, data: bytes, values: Values) -> None:
        """Warn if the values that were decoded from saved data lack a part of it."""
        if (plain := pack(values)) != data:
            known = self._split(plain)
            for name, stored in self._split(data).items():
                self._has_unknown(name, Forms(stored.plain), known)

    def with_unknown(self, state: bytes, before: bytes, kept: bytes) -> tuple[bytes, bytes]:
        """Merge saved data that this code does not know back into a new state. Return the bytes to
        save, and the unknown data to keep for the next save.
        """
        forms, known, still_kept = self._split(state), self._split(before), {}
        for name, stored in self._split(kept).items():
            if name in forms:
                forms[name] = self._merged(name, stored, known[name], forms[name])
            still_kept[name] = forms.setdefault(name, stored)
        return _joined(forms), _joined(still_kept)

    def _changed(self, values: Values, before: bytes) -> bytes | None:
        """Encode values, decoding only what differs from the kept copy of `before`.

        Every value is still compared with its decoded copy, because a change need not show in the
        bytes, as with a time zone. Returns None if the values need the full procedure.
        """
        kept = self._kept.get(before)
        if kept is None:
            return None
        forms, decoded, comparison = self._split(before), {}, Comparison()
        try:
            for name, codec in self._codecs.items():
                old, plain = forms[name], pack(values[name])
                if plain == old.plain:
                    decoded[name] = kept[name]
                elif old.exact:
                    forms[name] = self._forms(name, values, Conformer())
                    decoded[name] = _value(codec, forms[name])
                else:
                    forms[name] = Forms(plain)
                    decoded[name] = copies.decode_changes(codec, plain, old.plain, kept[name])
            ours = [values[name] for name in decoded]
            if not comparison.same(ours, [*decoded.values()]) or comparison.aliased:
                return None
        except VALUE_ERRORS:
            return None
        state = _joined({name: forms[name] for name in decoded})
        self._kept.keep(state, decoded, instead_of=before)
        return state

    # -- encoding and decoding of a single field

    def _forms(self, name: str, values: Values, conformer: Conformer) -> Forms:
        codec = self._codecs[name]
        conformer.converted = ""
        try:
            try:
                # Encode first, to reject cycles before the value is traversed.
                pack(values[name])
                forms = _conformed(codec, name, values, conformer)
            except (TypeError, ValueError):
                conformer = Conformer(to_builtins=True)
                forms = _conformed(codec, name, values, conformer)
        except msgspec.DecodeError as error:
            text = f"{self._subject} of {self._name} is not as annotated: {codec.title}: {error}"
            raise TypeError(text) from None
        except VALUE_ERRORS as error:
            raise TypeError(f"{codec.title} cannot be saved: {error}") from None
        if conformer.converted:
            text = "assign a value of the annotated type"
            warn_once(f"a value in {codec.title} was converted from {conformer.converted}: {text}")
        return forms

    def _values(self, stored: dict[str, Forms]) -> Values:
        return {name: self._field(name, stored.get(name)) for name in self._codecs}

    def _field(self, name: str, forms: Forms | None) -> Any:
        with self._reading(name):
            return self._defaults[name]() if forms is None else _value(self._codecs[name], forms)

    def _upgraded(self, old: dict[str, Forms], upgrade: Upgrade) -> tuple[bytes, dict[str, Forms]]:
        """Return the upgraded state, and the fields that `upgrade` returned and the class lacks."""
        raw = {}
        for name, forms in old.items():
            codec = self._codecs.get(name) or Codec(Any, name)
            with self._reading(name):
                exact = forms.exact
                raw[name] = codec.read_exact(exact, as_dicts=True) if exact else unpack(forms.plain)
        raw, values = upgrade(raw), self.defaults()
        for name in values.keys() & raw.keys():
            with self._reading(name, upgraded=True):
                values[name] = _upgraded_value(raw[name], self._codecs[name])
        rest = {name: Forms(pack(value)) for name, value in raw.items() if name not in values}
        return self.encode(values), rest

    def _has_unknown(self, name: str, stored: Forms, known: dict[str, Forms]) -> bool:
        """Return whether a saved field has data that this code does not read, and warn if so."""
        paths, hidden = [""], []
        if name in known:
            paths = _unknown_paths(stored.plain, known[name].plain)
            if stored.exact:
                hidden = _unknown_paths(stored.exact, self._as_exact(name, known[name]))
        if paths or hidden:
            # The path of the unknown data may contain users' dict keys, so log only its last part.
            where = f"`{(paths or hidden)[0].rpartition('.')[2]}` in " if name in known else ""
            warn_once(
                f"saved state has {where}{self._name}.{name}, which this code does not read; it is "
                f"preserved. If it was renamed or removed, raise `version` and define {self._hook}"
            )
        return bool(paths or hidden)

    def _merged(self, name: str, stored: Forms, known: Forms, changed: Forms) -> Forms:
        if changed == known:
            return stored
        codec = self._codecs[name]
        with contextlib.suppress(unknown.AmbiguousChangeError, msgspec.DecodeError):
            forms = changed._replace(plain=_merged(stored.plain, known.plain, changed.plain))
            if stored.exact:
                exact = (self._as_exact(name, known), self._as_exact(name, changed))
                forms = forms._replace(exact=_merged(stored.exact, *exact))
            codec.unpack(forms.plain)
            # Verify the merged value, because unknown data may have been attached to the wrong set
            # item.
            if same(_value(codec, forms), _value(codec, changed)):
                return forms
        raise TypeError(
            f"this change of {self._name}.{name} would lose saved data that this code does not "
            "know: repeat the call after the update, or raise `version` to drop that data"
        )

    def _as_exact(self, name: str, forms: Forms) -> bytes:
        codec = self._codecs[name]
        return forms.exact or codec.exact_form(_value(codec, forms))

    def _split(self, data: bytes) -> dict[str, Forms]:
        plain = _MAP.unpack(data)
        exact = _EXACT_FORMS.unpack(plain.pop(EXACT_KEY)) if EXACT_KEY in plain else {}
        forms = {name: Forms(bytes(raw)) for name, raw in plain.items()}
        for name, (digest, form) in exact.items():
            if name in forms and digest == xxh3_64_digest(forms[name].plain):
                forms[name] = Forms(forms[name].plain, form)
            else:
                text = "which keeps only what the annotation describes"
                warn_once(f"{self._name}.{name} was last saved by parti 0.2, {text}")
        return forms

    @contextlib.contextmanager
    def _reading(self, name: str, *, upgraded: bool = False) -> Iterator[None]:
        try:
            yield
        except VALUE_ERRORS as error:
            text = f"saved state does not fit {self._name}.{name}: {error}"
            remedy = f"raise `version` and define {self._hook}"
            if upgraded:
                remedy = f"define {self._hook} so that it converts each older version"
            raise TypeError(f"{text}; {remedy}") from None

    def _warn_of_aliases(self) -> None:
        warn_once(
            f"the fields of {self._name} hold one object in two places, and it is saved as two "
            "copies: store a copy or a key, or keep an index in an attribute that begins with `_`"
        )


def _conformed(codec: Codec, name: str, values: Values, conformer: Conformer) -> Forms:
    """Convert a field to its annotation, in place, and return its verified encodings."""
    value = values[name] = conformer.conform(values[name], codec.hint)
    plain = pack(value)
    return Forms(plain, b"" if same(value, codec.unpack(plain)) else codec.exact_form(value))


def _value(codec: Codec, forms: Forms) -> Any:
    if forms.exact:
        return codec.read_exact(forms.exact)
    with contextlib.suppress(msgspec.DecodeError):
        value = codec.unpack(forms.plain)
        if not mentioned(codec.hint) or pack(value) == forms.plain:
            return value
        return build(unpack(forms.plain), codec.hint, saved=True)
    return codec.unpack(forms.plain)


def _upgraded_value(raw: Any, codec: Codec) -> Any:
    try:
        return build(raw, codec.hint, saved=True)
    except msgspec.ValidationError:
        # Convert through MessagePack a value of another type, such as an older version's dataclass.
        return codec.unpack(pack(raw))


def _unknown_paths(stored: bytes, known: bytes) -> list[str]:
    try:
        return [] if stored == known else unknown.paths(unpack(stored), unpack(known))
    except msgspec.DecodeError:  # a dict with records as keys needs its annotation to be decoded
        return []


def _merged(stored: bytes, known: bytes, changed: bytes) -> bytes:
    return pack(unknown.merged(unpack(stored), unpack(known), unpack(changed)))


def _joined(forms: dict[str, Forms]) -> bytes:
    fields: dict[str, Any] = {name: Raw(one.plain) for name, one in forms.items()}
    state = state_within_limit(pack(fields))
    exact = {name: (xxh3_64_digest(x.plain), x.exact) for name, x in forms.items() if x.exact}
    if not exact:
        return state
    return within_limit(pack(fields | {EXACT_KEY: exact}), "state", limits.EXACT_BYTES_MAX)
