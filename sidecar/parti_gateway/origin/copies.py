"""Copies of the gRPC requests that an owner has admitted, and that no response has answered yet.

A server may still declare such a call unprocessed, as it does with GOAWAY. The call is then sent
again from its copy. Dropping a copy ends no call, so the copies have their own limit, and the
oldest go first: a server refuses a call soon after its start, or never.
"""

from parti_gateway.limits import COPIES_BYTES_MAX, COPY_BYTES_MAX


class Copies:
    """The bytes that each call has sent so far."""

    def __init__(self) -> None:
        self.bytes_max = COPIES_BYTES_MAX
        self.size_bytes = 0
        self._copies: dict[object, bytearray] = {}  # oldest first

    def begin(self, call: object, data: bytes) -> None:
        """Keep a copy of the call, which has sent `data` so far."""
        self._copies[call] = bytearray()
        self.extend(call, data)

    def extend(self, call: object, data: bytes) -> None:
        """Add to the call's copy, unless that has been dropped."""
        copy = self._copies.get(call)
        if copy is None:
            return
        copy.extend(data)
        self.size_bytes += len(data)
        if len(copy) > COPY_BYTES_MAX:
            self.drop(call)
        while self.size_bytes > self.bytes_max:
            self.drop(next(iter(self._copies)))

    def take(self, call: object) -> bytes | None:
        """Remove and return the call's copy; None if it has been dropped."""
        copy = self._copies.get(call)
        self.drop(call)
        return None if copy is None else bytes(copy)

    def drop(self, call: object) -> None:
        """Remove the call's copy, if it has one."""
        copy = self._copies.pop(call, None)
        if copy is not None:
            self.size_bytes -= len(copy)
