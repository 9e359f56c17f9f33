"""An HTTP/2 client whose frames a test controls."""

import asyncio
from collections import defaultdict

import h2.connection
import h2.events
import h2.settings

from parti_http2.messages import prefixed
from tests.parti_sidecar.api_clients import LIMIT_S


class RawClient:
    """Reads only within `until`, and opens no window."""

    def __init__(self, reader, writer):
        self.reader, self.writer = reader, writer
        self.h2 = h2.connection.H2Connection()
        self.h2.initiate_connection()
        self.fields = defaultdict(dict)
        self.resets = {}

    def call(self, path, message=None, *more, kind="application/grpc", end=True):
        stream_id = self.h2.get_next_available_stream_id()
        head = [(":method", "POST"), (":scheme", "http"), (":authority", "a"), (":path", path)]
        self.h2.send_headers(stream_id, [*head, ("content-type", kind), *more])
        body = prefixed(message.SerializeToString()) if message is not None else b""
        self.h2.send_data(stream_id, body, end_stream=end)
        self.flush()
        return stream_id

    def flush(self):
        self.writer.write(self.h2.data_to_send())

    async def until(self, condition, limit_s=LIMIT_S):
        async with asyncio.timeout(limit_s):
            while not condition():
                data = await self.reader.read(1 << 16)
                assert data, "the server has closed the connection"
                for event in self.h2.receive_data(data):
                    if isinstance(event, h2.events.ResponseReceived | h2.events.TrailersReceived):
                        self.fields[event.stream_id].update(event.headers)
                    elif isinstance(event, h2.events.StreamReset):
                        self.resets[event.stream_id] = event.error_code
                self.flush()

    async def field(self, stream_id, name=b"grpc-status"):
        await self.until(lambda: name in self.fields[stream_id])
        return self.fields[stream_id][name]
