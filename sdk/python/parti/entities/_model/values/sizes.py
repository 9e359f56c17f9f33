"""Finds out that a value is too large, in a time that depends on the limit and not on the value.

Converting a value to its annotation can shrink it, as when a list becomes a set. So a value counts
with the smaller of its sizes before and after that conversion. A part whose conversion fails here
proves nothing, because the whole value may still be valid.
"""

import copy
from collections.abc import Callable, Collection, Iterable
from itertools import islice
from typing import Any, Final

import msgspec

from parti.entities._model.values import records, shortcuts
from parti.entities._model.values.compare import CONTAINERS, DICTS
from parti.entities._model.values.conform import has_annotated_types
from parti.entities._model.values.copies import can_refill, refilled
from parti.entities._model.values.decoding import Reader
from parti.entities._model.values.hints import per_class
from parti.entities._model.values.plain import pack, to_packable
from parti.entities._model.values.scalars import is_numpy

_SLACK_BYTES: Final = 512
_GROWTH: Final = 16  # of a buffer that was too small
_DEPTH_MAX: Final = 16  # an estimate ignores deeper parts
_FEW: Final = 16  # a container with so few items may be a record, so it keeps all of them
_MISESTIMATE_MAX: Final = 3  # packing stops if a part is so many times larger than expected
_NUMBER_BYTES: Final = 5
_pack_into: Final = msgspec.msgpack.Encoder(enc_hook=to_packable).encode_into

PackInto = Callable[[Any, bytearray], None]


def packer_for(hints: Collection[Any], model_bytes_max: int) -> PackInto:
    """Return an encoder for `pack_within` that also stops before a huge model inside `Any`.

    No annotation announces such a model, and only the encoder's hook sees it without a search.
    """
    if not any(x.cls is object for hint in hints for x in records.parts_outside_models(hint)):
        return _pack_into
    # The caller estimates the fields whose annotations have large models.
    annotated = {x.cls for hint in hints for _, choices in records.places(hint) for x in choices}

    def checked(value: Any) -> Any:
        cls = type(value)
        if cls not in annotated and _may_be_large(cls) and estimated_bytes(value) > model_bytes_max:
            raise BufferError
        return to_packable(value)

    return msgspec.msgpack.Encoder(enc_hook=checked).encode_into


@per_class
def _may_be_large(cls: type) -> bool:
    return records.is_model(cls) and has_large_models(cls)


def pack_within(
    value: Any, expected_bytes: int, bytes_max: int, pack_into: PackInto = _pack_into
) -> bytes | None:
    """Like `pack`, but stop and return None at about `bytes_max`."""
    size_bytes = expected_bytes + (expected_bytes >> 2) + _SLACK_BYTES
    while True:
        buffer = bytearray(size_bytes if size_bytes < bytes_max else bytes_max)  # noqa: FURB136
        try:
            with memoryview(buffer):  # msgspec has no limit, but a viewed buffer cannot grow
                pack_into(value, buffer)
            return bytes(buffer)
        except BufferError:
            if size_bytes >= bytes_max:
                return None
            size_bytes *= _GROWTH


def has_large_models(hint: Any) -> bool:
    """Return whether a model in an annotation can hold a container.

    pydantic dumps a model in one step, which `pack_within` cannot stop.
    """
    classes = (x.cls for _, choices in records.places(hint) for x in choices)
    fields = (x for cls in filter(records.is_model, classes) for x in _field_hints(cls))
    inner = (x.cls for one in fields for _, choices in records.places(one) for x in choices)
    return any(cls is object or issubclass(cls, CONTAINERS) for cls in inner)


def _field_hints(cls: type) -> Iterable[Any]:
    return (field.hint for field in (records.fields(cls) or {}).values())


def least_bytes(value: Any, reader: Reader, enough_bytes: int) -> int:
    """Return a size that a value's plain form has at least. Stop at more than `enough_bytes`."""
    found = packed_bytes = 0
    size_bytes = enough_bytes + (enough_bytes >> 3) + _SLACK_BYTES
    try:
        while True:
            part = _beginning(value, size_bytes, _DEPTH_MAX)
            bytes_max = _MISESTIMATE_MAX * (enough_bytes + packed_bytes) + 2 * _SLACK_BYTES
            if (data := _on_part(pack_within, part, bytes_max, bytes_max)) is None:
                if _on_part(has_annotated_types, part, reader.hint):
                    return bytes_max - _SLACK_BYTES
                data = _on_part(pack, part)
            packed_bytes = len(data)
            found = _on_part(_converted_bytes, part, data, reader)
            if found > enough_bytes or part is value:
                break
            size_bytes *= 2
    except _OddPartError:
        pass  # encoding the whole value reports it
    except Exception as error:  # noqa: BLE001 - the full procedure decides
        shortcuts.report("measuring a large value", error)
    return found


class _OddPartError(Exception):
    """A part of a value cannot be encoded or converted, which proves nothing about its size."""


def _on_part[T](function: Callable[..., T], *args: object) -> T:
    """Call a function that meets the application's serializers, validators or wrong types."""
    try:
        return function(*args)
    except Exception as error:
        raise _OddPartError from error


def _converted_bytes(value: Any, data: bytes, reader: Reader) -> int:
    if has_annotated_types(value, reader.hint):
        return len(data)
    return min(len(data), len(pack(reader.unpack(data))))


def estimated_bytes(value: Any) -> int:
    """Estimate the size of a value's plain form from the last item of each long container."""
    try:
        return _estimate(value, _DEPTH_MAX, set())
    except Exception as error:  # noqa: BLE001 - the full procedure decides
        shortcuts.report("estimating a size", error)
        return 0


def _estimate(value: Any, depth: int, seen: set[int]) -> int:
    if isinstance(value, str | bytes | bytearray):
        return len(value) + 1
    if is_numpy(value):
        return int(value.size) * _NUMBER_BYTES
    is_container = isinstance(value, CONTAINERS)
    if not is_container and records.fields(type(value)) is None:
        return _NUMBER_BYTES
    if not depth or id(value) in seen:
        return 1
    seen.add(id(value))
    if not is_container:
        return sum(len(x) + _estimate(y, depth - 1, seen) for x, y in _fields(value).items()) + 1
    is_long = len(value) > _FEW
    items = iter(value) if isinstance(value, set | frozenset) else reversed(value)
    sample = [*islice(items, 1 if is_long else _FEW)]
    sample += [value[key] for key in sample] if isinstance(value, DICTS) else ()
    return sum(_estimate(x, depth - 1, seen) for x in sample) * (len(value) if is_long else 1) + 1


def _fields(record: Any) -> dict[str, Any]:
    names = (x for x in records.fields(type(record)) or () if records.is_encoded(type(record), x))
    return {name: getattr(record, name) for name in names if hasattr(record, name)}


def _beginning(value: Any, size_bytes: int, depth: int) -> Any:
    """Return a value with only about that size of each part. A smaller value is not copied."""
    whole_bytes = estimated_bytes(value)
    if is_numpy(value) and value.ndim and whole_bytes > size_bytes:
        return value[: len(value) * size_bytes // whole_bytes + 1].tolist()
    if whole_bytes <= size_bytes or not depth:
        return value
    if type(value) in (str, bytes, bytearray):
        return value[:size_bytes]
    if records.fields(type(value)) is not None:
        record, held = _on_part(copy.copy, value), _fields(value)
        if record is value:  # as the `__copy__` of an immutable class may return
            return value
        parts = _beginnings([*held.values()], size_bytes, depth)
        for name, part in zip(held, parts, strict=True):
            records.assign(record, name, part)
        return record
    if not can_refill(type(value)):
        return value
    count = len(value) if len(value) <= _FEW else len(value) * size_bytes // whole_bytes + 1
    items = [*islice(value.values() if isinstance(value, DICTS) else value, count)]
    items = _beginnings(items, size_bytes, depth) if count <= _FEW else items
    return refilled(value, zip(value, items, strict=False) if isinstance(value, DICTS) else items)


def _beginnings(values: list[Any], size_bytes: int, depth: int) -> list[Any]:
    """Return the beginnings of several values, which share a size by their estimates."""
    sizes = [*map(estimated_bytes, values)]
    shares = (max(_SLACK_BYTES, size_bytes * x // (sum(sizes) or 1)) for x in sizes)
    return [_beginning(x, share, depth - 1) for x, share in zip(values, shares, strict=True)]
