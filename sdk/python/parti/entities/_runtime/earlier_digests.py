"""Saves a call's digest so that workers of 0.15 also notice another request under its id.

They compare only a digest of their own form, and a receipt has room for one. So theirs takes that
place, and today's becomes a field of the saved answer, which their callers ignore.
"""

from typing import Final

from parti.entities._model.answers import ANSWERS, is_cancellation, with_field, without_field
from parti.entities._model.wire import is_msgpack
from parti.entities._runtime.receipts import First

_FIELD: Final = "digest"


def to_save(reply: bytes, digest: bytes, earlier: bytes) -> tuple[bytes, bytes]:
    """Return the answer and the digest to save. `earlier` is that of 0.15, if it needs one."""
    if not earlier:
        return reply, digest
    # A cancellation is recognized by its exact bytes.
    return reply if is_cancellation(reply) else with_field(reply, _FIELD, digest.hex()), earlier


def restored(first: First) -> First:
    """Return a saved call with its original answer and today's digest."""
    reply = first.answer
    if _FIELD.encode() in reply and (own := ANSWERS.read(reply, msgpack=is_msgpack(reply)).digest):
        return First(without_field(reply, _FIELD, own), bytes.fromhex(own))
    return first
