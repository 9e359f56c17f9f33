"""Recognizes a call that has run before, and creates the receipts by which it is recognized."""

from __future__ import annotations

import time

from parti._limits import TIMEOUT_MS_MAX
from parti.entities import _limits as limits
from parti.entities._model.answers import as_asked
from parti.entities._runtime.admission import BusyError
from parti.entities._runtime.code import RefusedError
from parti.entities._runtime.common import Common
from parti.entities._runtime.receipts import Receipt, arguments_id
from parti.entities._runtime.records import until_saved
from parti.entities._runtime.request import Request
from parti_common.formats import entity_calls


class Repeats:
    """Answers a repeated call from its receipt, and notices an id with other arguments."""

    def __init__(self, common: Common, remember_ms: int) -> None:
        self._common = common
        self._remember_ms = remember_ms

    def first_answer(self, request: Request) -> bytes | None:
        """Return the answer of an earlier call with this id, which may not be saved yet."""
        return request.cell.holding.receipts.answers.get(request.name)

    def first_arguments(self, request: Request) -> bytes:
        """Return the hash of the arguments of an earlier call with this id, or b""."""
        return request.cell.holding.receipts.answers.get(arguments_id(request.name), b"")

    async def answer_again(self, request: Request, first: bytes) -> bytes:
        """Return the first answer once it is saved. Raises like `compare_arguments`."""
        self.compare_arguments(request, self.first_arguments(request))
        self._common.counts.repeats += 1
        await until_saved(request.cell)
        return as_asked(first, msgpack=request.msgpack)

    def compare_arguments(self, request: Request, first: bytes) -> None:
        """Count a repeated id with other arguments. The call route refuses it; others log it."""
        call = request.call
        if first == request.digest or len(first) != len(request.digest):
            return
        self._common.counts.reused_ids += 1
        request.other_arguments = call.depth > 0
        text = (
            f"call_id {call.id!r} of {call.call} for {request.cell.id[1]!r} was reused with other"
        )
        if entity_calls.ROUTE_HEADER in request.message.headers and not call.depth:
            raise RefusedError(f"{text} arguments: use a new id", entity_calls.CONFLICT)
        result = "the call did not run and got the first call's answer"
        if request.target.method.shared:
            result = "its calls of turns may get the answers of the first call's"
        self._common.warn(f"call_id of {call.call}", f"{text} arguments: {result}; use a new id")

    def check_room(self) -> None:
        """Raise BusyError if the worker cannot remember another answer."""
        if self._common.counts.receipt_bytes > limits.RECEIPTS_BYTES_MAX:
            raise BusyError("the worker's memory for receipts is full: shorten remember_calls")

    def receipts(self, request: Request, reply: bytes) -> list[Receipt]:
        """Return the receipts that remember a call's answer and the hash of its arguments."""
        if not request.name:
            return []
        until_ms = self._until_ms(request)
        receipts = [(request.name, reply, until_ms)]
        if request.digest:
            receipts.append((arguments_id(request.name), request.digest, until_ms))
        return receipts

    def arguments_receipt(self, request: Request) -> Receipt | None:
        """Return the receipt for a shared call's arguments, or None if it needs or gets none.

        Reads must not use up the memory that turns need for their answers.
        """
        has_arguments = request.digest and (request.call.args or request.call.kwargs)
        has_room = 2 * self._common.counts.receipt_bytes < limits.RECEIPTS_BYTES_MAX
        if not (has_arguments and has_room) or self.first_arguments(request):
            return None
        return arguments_id(request.name), request.digest, self._until_ms(request)

    def _until_ms(self, request: Request) -> int:
        call = request.call
        left_ms = max(request.message.remaining * 1000, call.until_ms - time.time() * 1000)
        longer_ms = limits.RECEIPT_MS_MIN if call.generated else self._remember_ms
        return self._common.now_ms() + int(min(left_ms, TIMEOUT_MS_MAX)) + longer_ms
