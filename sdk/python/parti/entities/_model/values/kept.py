"""The decoded copies of large states that a process keeps: at most one for each entity in memory.

A kept copy is never handed to the application, so it always equals what its bytes decode to.
"""

import random
import sys
import threading
from collections import OrderedDict
from enum import Enum
from typing import Any, Final, NamedTuple, Protocol

from parti.entities import _limits as limits
from parti.entities._model.values import records
from parti.entities._model.values.compare import CONTAINERS, DICTS

Values = dict[str, Any]

_SAMPLE: Final = 256  # objects of each depth that an estimate looks at
_TURNS_PER_ESTIMATE: Final = 64
_sample: Final = random.Random(0).sample  # noqa: S311 - no secret


class Holder(Protocol):
    """An entity in memory."""

    state: bytes
    has_raw_keys: bool | None


class _Copy(NamedTuple):
    state: bytes
    values: Values
    size_bytes: int  # its estimated memory
    estimated_at_bytes: int  # the size of the state when its values were last looked at
    turns: int  # since then


class KeptCopies:
    """The copies of the most recently used entities, within `COPIES_BYTES_MAX` of memory."""

    def __init__(self) -> None:
        self._copies: OrderedDict[Holder, _Copy] = OrderedDict()
        self._lock = threading.Lock()  # workers may run in several threads
        self.size_bytes = 0

    def get(self, holder: Holder, state: bytes) -> Values | None:
        """Return the kept fields of a state. The caller must not change them or pass them on."""
        with self._lock:
            copy = self._copies.get(holder)
            if copy is None or copy.state != state:
                return None
            self._copies.move_to_end(holder)
            return copy.values

    def keep(self, holder: Holder, state: bytes, values: Values) -> None:
        """Replace an entity's copy, and drop the least recently used ones above the limit."""
        copy = _sized(state, values, self.drop(holder))
        with self._lock:
            self._copies[holder] = copy
            self.size_bytes += copy.size_bytes
            while self.size_bytes > limits.COPIES_BYTES_MAX:
                self.size_bytes -= self._copies.popitem(last=False)[1].size_bytes

    def drop(self, holder: Holder) -> _Copy | None:
        """Forget an entity's copy, and return it if there was one."""
        if holder not in self._copies:
            return None
        with self._lock:
            copy = self._copies.pop(holder, None)
            self.size_bytes -= copy.size_bytes if copy else 0
            return copy


KEPT: Final = KeptCopies()


def _sized(state: bytes, values: Values, last: _Copy | None) -> _Copy:
    """Return a copy with its size, which is scaled from the last one while little has changed."""
    if last is None or last.turns == _TURNS_PER_ESTIMATE:
        return _Copy(state, values, sum(map(_memory, values.values())), len(state), 0)
    if abs(len(state) - last.estimated_at_bytes) * 8 > len(state):
        return _sized(state, values, None)
    size_bytes = last.size_bytes * len(state) // len(last.state)
    return _Copy(state, values, size_bytes, last.estimated_at_bytes, last.turns + 1)


def _memory(value: Any) -> int:
    """Estimate the bytes that a decoded value occupies, from a sample of each depth."""
    total, weight, layer = 0.0, 1.0, [value]
    seen: dict[int, Any] = {}  # keeps each object, so that its id is not reused
    while layer:
        if len(layer) > _SAMPLE:
            weight, layer = weight * len(layer) / _SAMPLE, _sample(layer, _SAMPLE)
        own = {id(x): x for x in layer if id(x) not in seen and not isinstance(x, Enum)}
        seen |= own
        total += weight * sum((sys.getsizeof(x) + 15) // 16 * 16 for x in own.values())
        layer = []
        for part in own.values():
            layer += _parts(part)
    return int(total)


def _parts(value: Any) -> Any:
    if isinstance(value, DICTS):
        return (*value, *value.values())
    if isinstance(value, CONTAINERS):
        return value
    if records.fields(type(value)) is None:
        return ()
    return records.attributes(value), getattr(value, "__pydantic_fields_set__", None)
