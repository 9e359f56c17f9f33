"""Finds the edited values among all that a call has fetched from a map, in one pass.

Encoding each value as a state would cost several times more, and most values are only read.
"""

from collections.abc import Set as AbstractSet
from itertools import compress
from operator import not_
from typing import Any, Final

import msgspec

from parti.entities import _limits as limits
from parti.entities._model.state import StateCodec
from parti.entities._model.values import records, sizes
from parti.entities._model.values.compare import Comparison
from parti.entities._model.values.ordinary import check_of
from parti.entities._model.values.plain import pack

type Verdicts = list[bool | None]  # whether each value was edited; None if that is not known

_items: Final = msgspec.msgpack.Decoder(list[msgspec.Raw]).decode


class EditFinder:
    """Compares the values of one map with the states from which they were decoded."""

    def __init__(self, state: StateCodec) -> None:
        [(self._name, codec)] = state.codecs.items()
        hint: Any = codec.hint
        self._unpack = state.struct.unpack
        self._has_iterators = codec.has_iterators  # which encoding would consume
        self._has_large_models = sizes.has_large_models(hint)
        self._packer = sizes.packer_for([hint], limits.MAP_ENTRY_BYTES_MAX)
        self._are_ordinary = check_of([list[hint]]) if codec.is_ordinary else None
        classes = (x.cls for _, choices in records.places(hint) for x in choices)
        self._has_sets = any(issubclass(cls, AbstractSet) for cls in classes)

    def verdicts(self, values: list[Any], states: list[bytes]) -> Verdicts:
        """Return what the plain forms prove. A value that cannot be saved is never unedited."""
        try:
            if values and (plain := self._plain_forms(values, sum(map(len, states)))):
                return self._compared(values, states, [*map(bytes.__eq__, plain, states)])
        except Exception:  # noqa: BLE001, S110 - encoding each value reports it
            pass
        return [None] * len(values)

    def are_ordinary(self, states: list[bytes]) -> bool:
        """Return whether each state is exactly the plain form of an ordinary value."""
        if self._are_ordinary is None:
            return False
        try:
            structs = [*map(self._unpack, states)]
            values = [getattr(struct, self._name) for struct in structs]
            return [*map(pack, structs)] == states and self._are_ordinary((values,))
        except Exception:  # noqa: BLE001 - loading each entry reports it
            return False

    def _plain_forms(self, values: list[Any], expected_bytes: int) -> list[bytes]:
        """Return the plain form of each entry, or nothing if the values have grown too much."""
        room_bytes, name = limits.MAP_ENTRY_BYTES_MAX, self._name
        if self._has_iterators or (
            self._has_large_models and max(map(sizes.estimated_bytes, values)) > room_bytes
        ):
            return []
        entries = [{name: value} for value in values]
        data = sizes.pack_within(entries, expected_bytes, expected_bytes + room_bytes, self._packer)
        return [] if data is None else [*map(bytes, _items(data))]

    def _compared(self, values: list[Any], states: list[bytes], are_equal: list[bool]) -> Verdicts:
        if self._are_ordinary is not None and self._are_ordinary((values,)):
            # Equal ordinary values have equal bytes, except for the order of sets.
            others = [*compress(states, map(not_, are_equal))]
            is_proof = not self._has_sets and bool(others) and self.are_ordinary(others)
            return [False if is_equal else is_proof or None for is_equal in are_equal]
        # A plain form hides some edits, such as that of a time zone.
        copies = [getattr(self._unpack(x), self._name) for x in compress(states, are_equal)]
        comparison = Comparison()
        are_same = comparison.same([*compress(values, are_equal)], copies)
        return [False if x and are_same and not comparison.aliased else None for x in are_equal]
