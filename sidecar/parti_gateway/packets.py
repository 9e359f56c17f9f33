"""Length-prefixed packets, as used on links and on the control socket."""

from typing import Final

PACKET_BYTES_MAX: Final = 32 << 20
_PREFIX: Final = 4


def packet(payload: bytes) -> bytes:
    """Return the payload with its length prefix."""
    return len(payload).to_bytes(_PREFIX, "big") + payload


class PacketReader:
    """Splits a byte stream into the payloads of its packets."""

    def __init__(self, bytes_max: int = PACKET_BYTES_MAX) -> None:
        self.bytes_max = bytes_max
        self._parts: list[bytes] = []
        self._size = 0
        self._needed = _PREFIX

    def feed(self, data: bytes) -> list[memoryview]:
        """Return the payloads that `data` completes. Raises ValueError for an oversized packet."""
        self._parts.append(data)
        self._size += len(data)
        if self._size < self._needed:
            return []
        rest = memoryview(b"".join(self._parts))
        payloads = []
        self._needed = _PREFIX
        while len(rest) >= _PREFIX:
            size = int.from_bytes(rest[:_PREFIX], "big")
            if size > self.bytes_max:
                raise ValueError(f"a packet of {size} bytes exceeds the limit {self.bytes_max}")
            if len(rest) < _PREFIX + size:
                self._needed += size
                break
            payloads.append(rest[_PREFIX : _PREFIX + size])
            rest = rest[_PREFIX + size :]
        self._parts, self._size = [bytes(rest)] if rest else [], len(rest)
        return payloads
