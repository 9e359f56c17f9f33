"""Decodes only the changed items of a collection, and takes the others from its kept copy."""

from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Sequence
from itertools import compress, count, islice, repeat
from operator import ne
from typing import Any, Final, get_origin

import msgspec
from msgspec import Raw

from parti.entities._model.values.copies import refilled
from parti.entities._model.values.decoding import Reader
from parti.entities._model.values.hints import options
from parti.entities._model.values.plain import pack

_BY_ITEM: Final = (list, tuple, deque, dict, OrderedDict, Counter, defaultdict)
raw_items: Final = msgspec.msgpack.Decoder(list[Raw]).decode
raw_entries: Final = msgspec.msgpack.Decoder(dict[Any, Raw]).decode


def decode_changes(reader: Reader, data: bytes, before: bytes, kept: Any) -> Any:
    """Decode a field. Items of a sequence or dict that are encoded as `before` come from `kept`."""
    cls = get_origin(reader.hint)  # `Annotated` could constrain or reorder the whole collection
    if cls is not type(kept) or cls not in _BY_ITEM or reader.is_decoded_quickly:
        return reader.unpack(data)
    if cls not in (list, dict) and not reader.is_decoded_alike:
        return reader.unpack(data)
    if cls is tuple and Ellipsis not in options(reader.hint)[0].args:
        return reader.unpack(data)
    is_dict = isinstance(kept, dict)
    parts, old = _parts(data, is_dict=is_dict), [*(kept.items() if is_dict else kept)]
    found = positions(parts, _parts(before, is_dict=is_dict))
    new = [parts[at] for at, position in enumerate(found) if position is None]
    if is_dict:
        decoded = reader.unpack(pack({key: Raw(item) for key, item in new})).items()
    else:
        decoded = reader.unpack(pack([*map(Raw, new)]))
    fresh = iter(decoded)
    return refilled(kept, [next(fresh) if at is None else old[at] for at in found])


def positions(new: Sequence[Any], old: Sequence[Any]) -> list[int | None]:
    """Return for each new item the position of an equal old one, or None. Each is used once."""
    edited = [*islice(compress(count(), map(ne, new, old)), 2)]
    if len(edited) < 2 and len(new) >= len(old):  # the usual turn appends, or edits one item
        found: list[int | None] = [*range(len(old)), *repeat(None, len(new) - len(old))]
        for at in edited:
            found[at] = None
        return found
    known = defaultdict(list)
    for at in reversed(range(len(old))):  # so that equal items keep their order
        known[old[at]].append(at)
    return [free.pop() if (free := known.get(item)) else None for item in new]


def _parts(data: bytes, *, is_dict: bool) -> list[Any]:
    """Return the encoding of each item of an encoded list, or with its key for a dict."""
    if not is_dict:
        return [*map(bytes, raw_items(data))]
    entries = raw_entries(data)
    return [*zip(entries, map(bytes, entries.values()), strict=True)]
