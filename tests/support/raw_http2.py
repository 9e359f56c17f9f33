"""One end of an HTTP/2 connection, on `hpack` and `hyperframe`, controlled frame by frame.

Unlike `h2`, it sends any header and continues after a GOAWAY. It acknowledges settings and pings.
"""

import asyncio
import struct
from contextlib import asynccontextmanager, contextmanager, suppress

import hpack
from hyperframe import frame as f

from parti_common.net.addresses import split_address

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
FRAME_BYTES = 16_384
WINDOW_BYTES = 65_535
LIMIT_S = 20.0
STREAMS_MAX, INITIAL_WINDOW = 3, 4  # identifiers of settings
RESPONSE = ((":status", "200"), ("content-type", "application/grpc"))


def message(body=b"", flag=0):
    """Return a gRPC message with its prefix."""
    return struct.pack(">BI", flag, len(body)) + body


class RawStream:
    """What has arrived on a stream, and the methods to send on it."""

    def __init__(self, peer, stream_id):
        self.peer, self.id = peer, stream_id
        self.blocks = []  # the head, then the trailers
        self.data = b""
        self.ended = False
        self.reset = None  # the error code
        self.reads = peer.reads  # whether received data reopens the stream's window
        self.window = peer.settings.get(INITIAL_WINDOW, WINDOW_BYTES)
        self.unsent, self.ends = b"", False

    @property
    def fields(self):
        return {name: value for block in self.blocks for name, value in block}

    @property
    def status(self):
        return int(self.fields["grpc-status"]) if "grpc-status" in self.fields else None

    @property
    def is_over(self):
        return self.ended or self.reset is not None or self.peer.closed

    async def over(self):
        await self.peer.until(lambda: self.is_over)
        return self

    def headers(self, *fields, end=False):
        block = self.peer.encoder.encode(fields, huffman=False)
        for at in range(0, len(block), FRAME_BYTES):
            flags = ["END_HEADERS"] * (at + FRAME_BYTES >= len(block))
            kind = f.ContinuationFrame if at else f.HeadersFrame
            flags += ["END_STREAM"] * (end and not at)
            self.peer.send(kind(self.id, block[at : at + FRAME_BYTES], flags=flags))

    def write(self, data=b"", *, end=False):
        """Send data as the windows allow; the rest stays in `unsent`."""
        self.unsent += data
        self.ends |= end
        peer = self.peer
        while self.reset is None and (self.unsent or self.ends):
            size = max(min(len(self.unsent), self.window, peer.window, FRAME_BYTES), 0)
            if self.unsent and not size:
                return
            part, self.unsent = self.unsent[:size], self.unsent[size:]
            last = self.ends and not self.unsent
            self.ends &= not last
            self.window -= size
            peer.window -= size
            peer.send(f.DataFrame(self.id, part, flags=["END_STREAM"] * last))

    def answer(self, body=b"", *trailers):
        """Send a whole response with one message."""
        self.headers(*RESPONSE)
        self.write(message(body))
        self.headers(("grpc-status", "0"), *trailers, end=True)

    def grant(self, size_bytes):
        self.peer.send(f.WindowUpdateFrame(self.id, size_bytes))

    def cancel(self, code=8):
        self.peer.send(f.RstStreamFrame(self.id, code))


class RawPeer:
    """A client or a server. Run `read` in a task."""

    def __init__(self, reader, writer, settings=None, *, client=True, more_window=1 << 30):
        self.reader, self.writer = reader, writer
        self.encoder, self._decoder = hpack.Encoder(), hpack.Decoder(1 << 24)
        self.streams = {}
        self.settings = {}  # of the other end
        self.goaways = []  # the last stream and the error code of each
        self.pings = 0
        self.window = WINDOW_BYTES
        self.reads = True  # the default of new streams
        self.closed = False
        self.on_stream = lambda _stream: None  # called for each frame of a stream
        self._block, self._block_ends = b"", False
        self._held = None
        self._next_id = 1
        self._changed = asyncio.Event()
        writer.write(PREFACE * client)
        self.send(f.SettingsFrame(0, settings or {}))
        self.grant(more_window)

    def grant(self, size_bytes):
        """Widen the window of the connection, which received data does not reopen."""
        self.send(f.WindowUpdateFrame(0, size_bytes))

    def send(self, frame):
        if self._held is not None:
            self._held.append(frame.serialize())
        elif not self.writer.is_closing():
            self.writer.write(frame.serialize())

    @contextmanager
    def one_write(self):
        """Send the frames of the block with one system call."""
        self._held = []
        yield
        self.writer.write(b"".join(self._held))
        self._held = None

    def go_away(self, last_id):
        self.send(f.GoAwayFrame(0, last_id))

    def open(self, path, *fields, end=False, kind="application/grpc"):
        stream = self.streams[self._next_id] = RawStream(self, self._next_id)
        self._next_id += 2
        head = [(":method", "POST"), (":scheme", "http"), (":path", path), (":authority", "test")]
        stream.headers(*head, ("content-type", kind), ("te", "trailers"), *fields, end=end)
        return stream

    def call(self, path, *fields, body=b""):
        """Send a whole request with one message."""
        with self.one_write():
            stream = self.open(path, *fields)
            stream.write(message(body), end=True)
        return stream

    async def until(self, condition, limit_s=LIMIT_S):
        async with asyncio.timeout(limit_s):
            while not condition():
                self._changed.clear()
                await self._changed.wait()

    async def read(self):
        with suppress(OSError, asyncio.IncompleteReadError):
            while True:
                head = await self.reader.readexactly(9)
                frame, length = f.Frame.parse_frame_header(memoryview(head))
                frame.parse_body(memoryview(await self.reader.readexactly(length)))
                (self._of_stream if frame.stream_id else self._of_connection)(frame)
                self._changed.set()
        self.closed = True
        self.writer.close()
        self._changed.set()

    def _of_connection(self, frame):
        if isinstance(frame, f.GoAwayFrame):
            self.goaways.append((frame.last_stream_id, frame.error_code))
        elif isinstance(frame, f.WindowUpdateFrame):
            self.window += frame.window_increment
        elif isinstance(frame, f.PingFrame) and "ACK" not in frame.flags:
            self.pings += 1
            self.send(f.PingFrame(0, frame.opaque_data, flags=["ACK"]))
        elif isinstance(frame, f.SettingsFrame) and "ACK" not in frame.flags:
            before = self.settings.get(INITIAL_WINDOW, WINDOW_BYTES)
            self.settings.update(frame.settings)
            for stream in self.streams.values():
                stream.window += self.settings.get(INITIAL_WINDOW, WINDOW_BYTES) - before
            self.send(f.SettingsFrame(0, flags=["ACK"]))
        for stream in self.streams.values():
            stream.write()

    def _of_stream(self, frame):
        if frame.stream_id not in self.streams:
            self.streams[frame.stream_id] = RawStream(self, frame.stream_id)
        stream = self.streams[frame.stream_id]
        if isinstance(frame, f.RstStreamFrame):
            stream.reset = frame.error_code
        elif isinstance(frame, f.WindowUpdateFrame):
            stream.window += frame.window_increment
            stream.write()
        elif isinstance(frame, f.DataFrame):
            stream.data += frame.data
            stream.ended = "END_STREAM" in frame.flags
            if frame.data and stream.reads and not stream.ended:
                stream.grant(len(frame.data))
        elif isinstance(frame, f.HeadersFrame | f.ContinuationFrame):
            self._block += frame.data
            self._block_ends |= "END_STREAM" in frame.flags
            if "END_HEADERS" not in frame.flags:
                return
            stream.blocks.append(self._decoder.decode(self._block))
            stream.ended, self._block, self._block_ends = self._block_ends, b"", False
        self.on_stream(stream)


@asynccontextmanager
async def connect(address, settings=None):
    """Yield a client that has received the server's settings."""
    peer = RawPeer(*await asyncio.open_connection(*split_address(address)), settings)
    reading = asyncio.create_task(peer.read())
    try:
        await peer.until(lambda: peer.settings or peer.closed)
        yield peer
    finally:
        peer.writer.transport.abort()
        await reading
