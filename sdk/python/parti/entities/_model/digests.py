"""Hashes the arguments of a Python method, so that a retry can be told from another request.

A digest begins with the name of its form. Equal arguments differ in another form, so only digests
of one form are compared. `docs/reference/stored-formats.md` lists the forms.

A default such as the time of creation changes when a request is parsed again. So a digest has one
hash of what the caller has set. A request that was read back from a file has set every field, so
a digest has a second hash of all values. Arguments are equal if either hash is.
"""

import operator
from collections.abc import Iterator, Mapping
from itertools import chain
from typing import Any, Final

import msgspec
from xxhash import xxh3_64_digest

from parti.entities._model.newer_attributes import constant_defaults, unset_among
from parti.entities._model.values import records
from parti.entities._model.values.compare import CONTAINERS, IMMUTABLE, SCALARS
from parti.entities._model.values.hints import per_class
from parti.entities._model.values.located import in_plain, objects_in
from parti.entities._model.values.plain import VALUE_ERRORS, pack, to_packable, unpack

SINGLE: Final = b"py"  # the form with one hash
DOUBLE: Final = b"pp"  # the form with two
_HASH_BYTES: Final = 8
_NESTED: Final = frozenset({dict, list})
_CLASS, _SET, _DICT, _EXTRA, _UNSET = range(5)  # keys that no field can have

_pack_sorted: Final = msgspec.msgpack.Encoder(enc_hook=to_packable, order="sorted").encode

Named = dict[str, tuple[Any, Any]]  # each argument, with its parameter's default or MISSING
Absent = frozenset[tuple[int, str]]  # fields that a call lacked, by their record's id and name


def are_equal(first: bytes, own: bytes) -> bool:
    """Return whether two digests prove that their arguments are equal."""
    form, hashes = _split(first)
    own_form, own_hashes = _split(own)
    return form == own_form and any(map(operator.eq, hashes, own_hashes))


def differ(first: bytes, own: bytes) -> bool:
    """Return whether two digests prove that their arguments differ."""
    return bool(first and own) and _split(first)[0] == _split(own)[0] and not are_equal(first, own)


def either_of(of_json: bytes, of_values: bytes) -> bytes:
    """Return a digest that matches if the JSON does, or what it has set in the decoded values."""
    return DOUBLE + of_json + _split(of_values)[1][0] if of_json and of_values else of_json


def _split(digest: bytes) -> tuple[bytes, tuple[bytes, ...]]:
    rest, last = digest[:-_HASH_BYTES], digest[-_HASH_BYTES:]
    if digest.startswith(DOUBLE):
        return rest[:-_HASH_BYTES], (rest[-_HASH_BYTES:], last)
    return rest, (last,)


def sent_fields(value: Any, sent: Any) -> Iterator[tuple[tuple[int, str], bool]]:
    """Yield the fields of a decoded value, each with whether its plain form `sent` has it."""
    for one, node in in_plain(value, sent, saved=True):
        for name, field in (records.fields(type(one)) or {}).items():
            yield (id(one), name), field.key in node


def two_hashes(arguments: Named, absent: Absent) -> tuple[bytes, bool]:
    """Return the hash of what the caller has set, followed by that of all values.

    Also returns whether every equal retry of these arguments has the same `one_hash`.
    """
    whole = _Describer(absent, only_set=False)
    of_all = whole.hash(arguments)
    if not whole.has_unset:
        return of_all * 2, not whole.has_unsorted_set
    return _Describer(absent, only_set=True).hash(arguments) + of_all, False


def one_hash(arguments: Named, with_records: frozenset[str] = frozenset()) -> bytes:
    """Return the hash of the form `SINGLE`, which 0.15 also stored for other values."""
    values = {}
    for name, (value, default) in arguments.items():
        if (data := _pack_sorted(value)) != _encoded_default(default):
            values[name] = _without_defaults(value, data) if name in with_records else data
    return xxh3_64_digest(_pack_sorted(values))


class _Describer:
    """Converts values to trees that depend neither on the order of sets and dicts, nor on fields
    at their constant defaults. So a release may add such a field or parameter.
    """

    def __init__(self, absent: Absent, *, only_set: bool) -> None:
        self.has_unset = False  # a field that the caller has not set has no constant default
        self.has_unsorted_set = False  # one that `_pack_sorted` leaves in its process's order
        self._absent = absent
        self._only_set = only_set
        self._in_model = False

    def hash(self, arguments: Named) -> bytes:
        trees = {}
        for name, (value, default) in sorted(arguments.items()):
            if (tree := pack(self.tree(value))) != _default_tree(default, only_set=self._only_set):
                trees[name] = tree
        return xxh3_64_digest(pack(trees))

    def tree(self, value: Any) -> Any:
        cls = type(value)
        if cls in IMMUTABLE:
            return value
        if cls is list:
            return [x if type(x) in IMMUTABLE else self.tree(x) for x in value]
        if records.fields(cls) is not None:
            return self._record(value)
        if isinstance(value, Mapping):
            return {_DICT: sorted(pack([*map(self.tree, pair)]) for pair in value.items())}
        if isinstance(value, set | frozenset):
            if len(value) > 1 and (self._in_model or not SCALARS.issuperset(map(type, value))):
                self.has_unsorted_set = True
            return {_SET: sorted(map(pack, map(self.tree, value)))}
        return [*map(self.tree, value)] if isinstance(value, CONTAINERS) else _leaf(value)

    def _record(self, record: Any) -> dict[Any, Any]:
        cls, was_in_model = type(record), self._in_model
        is_model = records.is_model(cls)
        self._in_model |= is_model
        absent, only_set = self._absent, self._only_set
        given = record.model_fields_set if is_model else ()
        tree: dict[Any, Any] = {_CLASS: cls.__name__}
        for name, key, defaults in _fields(cls):
            value = getattr(record, name, None)
            if type(value) in IMMUTABLE:
                data = pack(value)
            else:
                data = pack(self._field(record, name, value) if is_model else self.tree(value))
            if data == defaults[only_set]:
                continue
            if name not in given if is_model else absent and (id(record), name) in absent:
                self.has_unset = True
                if only_set and not _may_be_edited(value):
                    continue
            tree[key] = data
        if is_model and record.model_extra:
            tree[_EXTRA] = self.tree(record.model_extra)
        self._in_model = was_in_model
        return tree

    def _field(self, model: Any, name: str, value: Any) -> Any:
        try:
            return self.tree(value)
        except TypeError:  # only the model can encode it
            self.has_unsorted_set = True
            return self.tree(model.model_dump(mode="json", include={name}, round_trip=True))


def _leaf(value: Any) -> Any:
    return {_UNSET: None} if value is msgspec.UNSET else msgspec.Raw(pack(value))


def _may_be_edited(value: Any) -> bool:
    """Return whether the caller may have filled a default in place, which pydantic cannot see."""
    if isinstance(value, CONTAINERS):
        return bool(value) and not isinstance(value, tuple | frozenset)
    return records.fields(type(value)) is not None and not records.is_frozen(type(value))


@per_class
def _fields(cls: Any) -> list[tuple[str, str, tuple[bytes, ...]]]:
    """Return the name and key of each field that is sent, with both trees of its default."""
    return [
        (name, key, tuple(_default_tree(default, only_set=x) for x in (False, True)))
        for name, key, default in sorted(constant_defaults(cls), key=lambda field: field[1])
        if records.is_encoded(cls, name)
    ]


def _default_tree(default: Any, *, only_set: bool) -> bytes:
    if default is records.MISSING:
        return b""
    try:
        return pack(_Describer(frozenset(), only_set=only_set).tree(default))
    except VALUE_ERRORS:  # a default that cannot be encoded
        return b""


def _encoded_default(default: Any) -> bytes:
    try:
        return b"" if default is records.MISSING else _pack_sorted(default)
    except VALUE_ERRORS:
        return b""


def _without_defaults(value: Any, data: bytes) -> bytes:
    """Return a value's encoding with the names of its classes, and without unset attributes."""
    objects, tree = [*objects_in(value)], unpack(data)
    names = unset_among(objects)
    level = [tree] if names else []  # the nodes at one depth
    while level:
        maps = [x for x in level if type(x) is dict]
        lists = [x for x in level if type(x) is list]
        for node in maps:
            for name in names:
                node.pop(name, None)
        parts = chain(*lists, *map(dict.values, maps))
        level = [x for x in parts if type(x) in _NESTED]
    return pack(sorted({cls.__name__ for cls in {*map(type, objects)}})) + pack(tree)
