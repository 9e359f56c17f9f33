"""Reads and changes single fields of a saved state, in MessagePack or JSON, without its class."""

from __future__ import annotations

from collections.abc import Collection
from typing import Any, Final

import msgspec
from msgspec import Raw
from xxhash import xxh3_64_digest

from parti.entities._model.json_forms import EXACT_KEY, is_json_state, state_as_json
from parti.entities._model.wire import pack, to_json, within_limit

_json_fields: Final = msgspec.json.Decoder(dict[str, Raw]).decode
_msgpack_fields: Final = msgspec.msgpack.Decoder(dict[str, Raw]).decode
_exact_forms: Final = msgspec.msgpack.Decoder(dict[str, tuple[bytes, bytes]]).decode


class _Container(msgspec.Struct):
    """The exact form of a tuple or a deque."""

    v: list[Raw]


class SavedFields:
    """The fields of a saved state, each still encoded. Raises `msgspec.DecodeError`."""

    def __init__(self, data: bytes) -> None:
        self.is_json = is_json_state(data)
        self.plain: dict[str, Raw] = (_json_fields if self.is_json else _msgpack_fields)(data)
        # For each field with an exact form: the digest of its plain form, and the exact form.
        self.exact: dict[str, tuple[bytes, bytes]] = {}
        if not self.is_json and EXACT_KEY in self.plain:
            self.exact = _exact_forms(self.plain.pop(EXACT_KEY))

    def encoded(self, *, exact: bool = True) -> bytes:
        """Return the state as it is saved, or without its exact forms."""
        if self.is_json:
            return to_json(self.plain)
        return pack({**self.plain, EXACT_KEY: self.exact} if exact and self.exact else self.plain)

    def replace(self, name: str, json: bytes, checked: bytes) -> None:
        """Replace a field by a value, given as JSON and as a state that has this field."""
        if name == EXACT_KEY:
            raise ValueError("the name is reserved")
        self.exact.pop(name, None)
        source = SavedFields(checked)
        if self.is_json:
            self.plain[name] = Raw(json)
        elif source.is_json:
            self.plain[name] = Raw(pack(msgspec.json.decode(json)))
        else:
            self.plain[name] = source.plain[name]
            self.exact |= {x: form for x, form in source.exact.items() if x == name}

    def pop_entries(self, name: str) -> list[bytes]:
        """Remove a field that holds a list or nothing, and return its items as entries of a log."""
        plain, (digest, exact) = self.plain.pop(name), self.exact.pop(name, (b"", b""))
        decode: Any = msgspec.json.decode if self.is_json else msgspec.msgpack.decode
        items: list[Raw] = decode(plain, type=list[Raw] | None) or []
        if self.is_json:
            return [to_json({name: item}) for item in items]
        forms = items
        if items and digest == xxh3_64_digest(bytes(plain)):
            found = decode(exact, type=list[Raw] | _Container)
            forms = found.v if isinstance(found, _Container) else found
        return [_entry(name, bytes(x), bytes(y)) for x, y in zip(items, forms, strict=True)]


def take_lists(
    data: bytes, kind: str, names: Collection[str]
) -> tuple[bytes, dict[str, list[bytes]]]:
    """Return a state without the fields that have become logs, and the entries of each."""
    fields, entries = SavedFields(data), {}
    for name in (name for name in names if name in fields.plain):
        try:
            entries[name] = fields.pop_entries(name)
        except (msgspec.DecodeError, ValueError):
            text = f"{kind}.{name} is a log, but its saved value is not a list"
            raise TypeError(f"{text}: give the log another name") from None
    return fields.encoded() if entries else data, entries


def json_entry(name: str, value: bytes | Raw) -> bytes:
    """Return the data of an entry from its JSON; raise ValueError if it is too large."""
    return to_json({name: Raw(within_limit(bytes(value), f"entry of {name}"))})


def entry_as_json(name: str, data: bytes, kind: str = "log") -> bytes:
    """Return an entry's value as JSON; raise TypeError if only Python can restore it."""
    return bytes(_json_fields(data if is_json_state(data) else state_as_json(data, kind))[name])


def _entry(name: str, plain: bytes, exact: bytes) -> bytes:
    more = {} if exact == plain else {EXACT_KEY: {name: (xxh3_64_digest(plain), exact)}}
    return pack({name: Raw(plain), **more})
