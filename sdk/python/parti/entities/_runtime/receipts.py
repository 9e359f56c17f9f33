"""Remembers the answers of a partition's recent turns, so that a retry gets the first answer."""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from typing import Final

from xxhash import xxh3_64_digest

from parti.entities._model.wire import Call, Reader, pack
from parti.entities._runtime.common import EntityCounts

Receipt = tuple[bytes, bytes, int]  # id, answer, expiry in milliseconds

_ROWS: Final = Reader(list[Receipt])
_SLOT_MS: Final = 10_000
_OVERHEAD_BYTES: Final = 160


def receipt_id(key: bytes, call: Call) -> bytes:
    """Return a call's receipt id. It starts with the key's hash, so that a split can divide
    them.
    """
    name = pack((key, call.call, str(call.id)))
    return xxh3_64_digest(key) + hashlib.blake2b(name, digest_size=16).digest()


def arguments_id(name: bytes) -> bytes:
    """Return the id under which the hash of a call's arguments is kept.

    The hash is a receipt of its own, because release 0.2 only reads receipts with three items.
    """
    return name + b"a"


class Receipts:
    """The answers of recent calls, kept at least until they expire, so that retries get the
    same.
    """

    def __init__(self, counts: EntityCounts) -> None:
        self.answers: dict[bytes, bytes] = {}
        self._counts = counts
        self._slots: dict[int, list[bytes]] = {}

    def add(self, name: bytes, answer: bytes, until_ms: int) -> None:
        if name not in self.answers:
            self.answers[name] = answer
            self._slots.setdefault(until_ms // _SLOT_MS, []).append(name)
            self._counts.receipt_bytes += len(answer) + _OVERHEAD_BYTES

    def restore(self, row: bytes, holds: Callable[[int], bool], now_ms: int) -> None:
        for name, answer, until_ms in _ROWS.unpack(row):
            if until_ms > now_ms and holds(int.from_bytes(name[:8])):
                self.add(name, answer, until_ms)

    def forget(self, before_ms: float) -> None:
        for slot in [slot for slot in self._slots if (slot + 1) * _SLOT_MS <= before_ms]:
            for name in self._slots.pop(slot):
                self._counts.receipt_bytes -= len(self.answers.pop(name)) + _OVERHEAD_BYTES
