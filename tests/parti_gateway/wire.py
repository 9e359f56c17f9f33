"""HTTP and WebSocket peers for tests, built on h11 and independent of the gateway's code."""

import asyncio
import json
from dataclasses import dataclass

import h11

TEXT, BINARY, CLOSE = 1, 2, 8
UPGRADE = "Connection: Upgrade\r\nUpgrade: websocket\r\n"
SWITCHING = f"HTTP/1.1 101 Switching Protocols\r\n{UPGRADE}\r\n".encode()


def frame(payload: bytes, opcode: int = TEXT, *, masked: bool = False) -> bytes:
    """Encode a final WebSocket frame. The mask is all zeros."""
    size, bit = len(payload), 0x80 if masked else 0
    if size < 126:
        length = bytes([bit | size])
    elif size < 1 << 16:
        length = bytes([bit | 126]) + size.to_bytes(2, "big")
    else:
        length = bytes([bit | 127]) + size.to_bytes(8, "big")
    return bytes([0x80 | opcode]) + length + (bytes(4) if masked else b"") + payload


def request(target: str, method: str = "GET", headers: str = "", body: bytes = b"") -> bytes:
    length = f"Content-Length: {len(body)}\r\n" if body else ""
    return f"{method} {target} HTTP/1.1\r\nHost: a\r\n{headers}{length}\r\n".encode() + body


def response(body: bytes = b"", status: int = 200, headers: str = "") -> bytes:
    return f"HTTP/1.1 {status} X\r\n{headers}Content-Length: {len(body)}\r\n\r\n".encode() + body


@dataclass
class Message:
    """A request or a response, as h11 has read it."""

    head: h11.Request | h11.Response | h11.InformationalResponse
    body: bytes = b""

    @property
    def status(self) -> int:
        return self.head.status_code

    @property
    def line(self) -> str:
        return f"{self.head.method.decode()} {self.head.target.decode()}"

    @property
    def headers(self) -> dict[str, str]:
        return {name.decode(): value.decode("latin-1") for name, value in self.head.headers}

    @property
    def failure(self) -> tuple[int, str, str]:
        return self.status, self.headers["parti-reason"], self.headers["parti-executed"]

    def json(self):
        return json.loads(self.body)


class Peer:
    """One end of a TCP connection: a client, or the server's side of one."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader, self.writer = reader, writer
        self._unread = b""

    @classmethod
    async def connect(cls, address: str) -> Peer:
        host, _, port = address.rpartition(":")
        return cls(*await asyncio.open_connection(host, int(port)))

    def send(self, data: bytes) -> None:
        self.writer.write(data)

    def close(self) -> None:
        self.writer.transport.abort()

    async def read_request(self) -> Message | None:
        """Return the next request; None if the connection closes before it."""
        return await self._read(h11.Connection(h11.SERVER, max_incomplete_event_size=1 << 20))

    async def read_response(self, method: str = "GET") -> Message | None:
        """Return the next response, also a 1xx. Raises OSError or h11's error if it is cut."""
        parser = h11.Connection(h11.CLIENT)
        headers = [("Host", "a"), ("Upgrade", "websocket")]
        parser.send(h11.Request(method=method, target="/", headers=headers))
        return await self._read(parser)

    async def ask(self, *arguments, **named) -> Message:
        data = request(*arguments, **named)
        self.send(data)
        return await self.read_response(data.split()[0].decode())

    async def _read(self, parser: h11.Connection) -> Message | None:
        data = self._unread or await self.reader.read(1 << 18)
        if not data:
            return None
        parser.receive_data(data)
        head, parts = None, []
        while not isinstance(head, h11.InformationalResponse):
            event = parser.next_event()
            if event is h11.NEED_DATA:
                parser.receive_data(await self.reader.read(1 << 18))
            elif isinstance(event, h11.Data):
                parts.append(event.data)
            elif isinstance(event, h11.EndOfMessage):
                break
            else:
                head = event
        self._unread = parser.trailing_data[0]
        return Message(head, b"".join(parts))

    async def read(self, size: int) -> bytes:
        data, self._unread = self._unread[:size], self._unread[size:]
        return data + await self.reader.readexactly(size - len(data))

    async def peek_head(self) -> bytes:
        """Return the next head without consuming it; less if the connection closes before."""
        while b"\r\n\r\n" not in self._unread and (data := await self.reader.read(1 << 18)):
            self._unread += data
        return b"".join(self._unread.partition(b"\r\n\r\n")[:2])

    async def read_until(self, ending: bytes) -> bytes:
        assert not self._unread
        return await self.reader.readuntil(ending)

    async def read_frame(self) -> tuple[int, bytes]:
        """Return the opcode and the payload of the next frame."""
        first, second = await self.read(2)
        size = second & 0x7F
        if size >= 126:
            size = int.from_bytes(await self.read(2 if size == 126 else 8), "big")
        await self.read(4 if second & 0x80 else 0)
        return first & 0x0F, await self.read(size)

    async def ending(self) -> tuple[bytes, str]:
        """Read to the end; return the bytes and how it ended: "closed" or "reset"."""
        parts, self._unread = [self._unread], b""
        try:
            while data := await self.reader.read(1 << 18):
                parts.append(data)
        except ConnectionError:
            return b"".join(parts), "reset"
        return b"".join(parts), "closed"
