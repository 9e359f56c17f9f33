"""Remembers the answers of a partition's recent turns, so that a retry gets the first answer."""

import asyncio
import hashlib
from collections.abc import Awaitable, Callable, Sequence
from typing import Final, NamedTuple

from xxhash import xxh3_64_digest

from parti.entities import _limits as limits
from parti.entities._model.wire import Call, Reader, pack
from parti.entities._runtime.common import Common
from parti.entities.stores import Fence, Write

Receipt = tuple[bytes, bytes, int]  # id, answer, expiry in milliseconds

ROWS: Final = Reader(list[Receipt])
SLOT_MS: Final = 10_000  # the receipts that expire within one slot are forgotten together
OVERHEAD_BYTES: Final = 160  # of an answer in a dict


class First(NamedTuple):
    """The first call with an id: its answer and the hash of its arguments, or how to read them."""

    answer: bytes = b""
    digest: bytes = b""
    # Gets the repeat's deadline. Returns None for a missing row, or raises like `Common.ask`.
    read: Callable[[int], Awaitable[First | None]] | None = None


def receipt_id(key: bytes, call: Call) -> bytes:
    """Return a call's receipt id. It starts with the key's hash, so that a split can divide
    them.
    """
    name = pack((key, call.call, str(call.id)))
    return xxh3_64_digest(key) + hashlib.blake2b(name, digest_size=16).digest()


def arguments_id(name: bytes) -> bytes:
    """Return the id under which the hash of a call's arguments is kept.

    The hash is a receipt of its own, because the stored form of a receipt has three items.
    """
    return name + b"a"


class Receipts:
    """Keeps a partition's answers in memory until they expire, which works with any `Store`."""

    def __init__(self, common: Common, fence: Fence) -> None:
        self.answers: dict[bytes, bytes] = {}
        self._common = common
        self._fence = fence
        self._slots: dict[int, list[bytes]] = {}

    async def load(self, now_ms: int) -> None:
        """Read the receipts of earlier owners, or raise DatabaseUnavailableError."""
        rows = await self._common.ask(self._common.database.receipts(self._fence, now_ms))
        for number, row in enumerate(rows, 1):
            for name, answer, until_ms in ROWS.unpack(row):
                if until_ms > now_ms and self._holds(name):
                    self.add(name, answer, until_ms)
            if number % limits.BATCH_ITEMS_MAX == 0:
                await asyncio.sleep(0)  # millions of answers would block the event loop

    def first(self, name: bytes) -> First | None:
        """Return the turn that has run under this id, if any. It may not be saved yet."""
        answer = self.answers.get(name)
        return None if answer is None else First(answer, self.answers.get(arguments_id(name), b""))

    def add(self, name: bytes, answer: bytes, until_ms: int) -> None:
        """Keep a receipt in memory, whether or not it gets saved."""
        if name not in self.answers:
            self.answers[name] = answer
            self._slots.setdefault(until_ms // SLOT_MS, []).append(name)
            self._common.counts.receipt_bytes += len(answer) + OVERHEAD_BYTES

    def saving(self, receipts: Sequence[Receipt]) -> None:
        """Add the receipts of an effect that waits for its commit."""
        for receipt in receipts:
            self.add(*receipt)

    def saved(self, write: Write, receipts: Sequence[Receipt]) -> None:
        """Note that a write has saved these receipts."""

    def forget(self, now_ms: int) -> None:
        """Forget the receipts that have expired."""
        self._drop([slot for slot in self._slots if slot < now_ms // SLOT_MS])

    def clear(self) -> None:
        self._drop([*self._slots])

    def _drop(self, slots: list[int]) -> None:
        for slot in slots:
            for name in self._slots.pop(slot):
                self._common.counts.receipt_bytes -= len(self.answers.pop(name)) + OVERHEAD_BYTES

    def _holds(self, name: bytes) -> bool:
        return int.from_bytes(name[:8]) % self._fence.modulus == self._fence.partition
