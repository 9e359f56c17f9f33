"""A hosted kind that streams, and readers of its events."""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import closing
from typing import Any
from urllib.parse import urlsplit

import parti
from tests.parti.entities import kinds
from tests.parti.entities.kinds import GATES
from tests.parti_host.application import Line, read_head

END = ("end", {})


class Log(kinds.Log):
    async def speak(self, *tokens: str) -> AsyncIterator[str]:
        for token in tokens:
            if token == "@":
                await GATES[token].pass_through()
            elif token == "refuse":
                raise parti.EntityError("no")
            else:
                self.lines.append(token)
                yield token

    @parti.shared
    async def follow(self) -> AsyncIterator[list[str]]:
        async for _ in self.changes():
            yield self.lines

    async def echo_headers(self) -> AsyncIterator[dict[str, str]]:
        yield dict(self.headers)

    @parti.shared
    async def same(self) -> AsyncIterator[str]:
        async for _ in self.changes():
            yield "changed"


async def speak(turn: Line, *tokens: str) -> AsyncIterator[Line]:
    """The same generator in the protocol's lines."""
    lines = (turn["state"] or {}).get("lines", [])
    for token in tokens:
        if token == "@":
            await GATES[token].pass_through()
        elif token == "refuse":
            yield {"error": "EntityError", "args": ["no"]}
            return
        else:
            lines.append(token)
            yield {"chunk": token * 20_000 if token == "large" else token}
    yield {"ok": None, "state": {"lines": lines}}


async def events(
    url: str,
    method: str,
    *args: object,
    query: str = "",
    after: str | None = None,
    headers: str = "",
) -> AsyncIterator[Any]:
    """Yield the chunks of a streamed call, and last its final event or its failed response.

    With `after`, which is sent as `Last-Event-ID`, a chunk is its event's id and whole data.
    """
    at, body = urlsplit(url), json.dumps(args).encode()
    reader, writer = await asyncio.open_connection(at.hostname, at.port)
    with closing(writer):
        head = f"POST /v1/entities/Log/{method}?key=k{query} HTTP/1.1\r\nhost: {at.netloc}\r\n"
        head += f"last-event-id: {after}\r\n" if after else ""
        head += headers
        head += f"accept: text/event-stream\r\ncontent-length: {len(body)}\r\n\r\n"
        writer.write(head.encode() + body)
        first, answered = await read_head(reader)
        if answered["content-type"] != "text/event-stream":
            yield int(first.split()[1])
            return
        name = event_id = ""
        async for line in reader:
            field, _, value = line.decode().strip().partition(": ")
            if field == "event":
                name = value
            elif field == "id":
                event_id = value
            elif field == "data" and after is not None and not name:
                yield event_id, json.loads(value)
            elif field == "data":
                yield (name, json.loads(value)) if name else json.loads(value)["chunk"]


async def rest(chunks: AsyncIterator[Any]) -> list[Any]:
    return [chunk async for chunk in chunks]
