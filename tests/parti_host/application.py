"""A small application that speaks the entity protocol without an SDK.

Its kind `Log` behaves like the Python class of that name in `tests.parti.entities.kinds`. As a
program it listens on $PORT and calls $PARTI_URL.
"""

import asyncio
import contextlib
import json
import os
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any, NamedTuple
from urllib.parse import urlencode, urlsplit

from tests.parti.entities.kinds import GATES

Line = dict[str, Any]
Method = Callable[..., Awaitable[Line | bytes]]


class Response(NamedTuple):
    status: int
    body: Any
    headers: dict[str, str]


async def read_head(reader: asyncio.StreamReader) -> tuple[str, dict[str, str]]:
    first, *lines = (await reader.readuntil(b"\r\n\r\n")).decode().strip().split("\r\n")
    return first, {name.lower(): value for name, value in (x.split(": ", 1) for x in lines)}


async def http(url: str, target: str, body: bytes = b"", method: str = "POST", head: str = ""):
    """Make one request on a new connection; a JSON body is decoded."""
    at = urlsplit(url)
    reader, writer = await asyncio.open_connection(at.hostname, at.port)
    with contextlib.closing(writer):
        head += f"host: {at.netloc}\r\ncontent-length: {len(body)}\r\n\r\n"
        writer.write(f"{method} {target} HTTP/1.1\r\n{head}".encode() + body)
        first, headers = await read_head(reader)
        data = await reader.readexactly(int(headers["content-length"]))
    is_json = headers["content-type"] == "application/json"
    return Response(int(first.split()[1]), json.loads(data) if is_json else data.decode(), headers)


async def call(url: str, title: str, key: str, *args: object, **query: object) -> Response:
    """Call an entity through the call route."""
    target = f"/v1/entities/{title.replace('.', '/')}?{urlencode({'key': key, **query})}"
    return await http(url, target, json.dumps(args).encode())


class Application:
    """Serves `Log`. A method gets the request line and the arguments, and returns its answer."""

    def __init__(self, *, batch: int = 64, version: int = 1, port: int = 0, url: str = "") -> None:
        self.batch, self.version, self.port, self.url = batch, version, port, url
        self.seen: list[Line] = []
        self.requests: list[list[Line]] = []
        self.hangups = 0  # requests that the host closed before they were answered
        self.manifest_status = 200
        self.is_private = True
        self.secrets: set[tuple[str, str | None]] = set()  # of all requests, with their methods
        self.response: bytes = b""  # if set, replaces the next response to turns
        turns = (self.add, self.add_slowly, self.add_later, self.cancel, self.pass_on, self.answer)
        self.turns: dict[str, Method] = {one.__name__: one for one in turns}
        self.shared: dict[str, Method] = {"read": self.read, "chain": self.chain}
        self.convert: Method | None = None  # the built-in turn `|convert`
        self.modes: dict[str, str] = {}  # of methods that are no plain turns or shared methods
        self.more: Line = {}  # further fields of the kind, which need protocol 2 or 3
        self._server: asyncio.Server | None = None
        self._connections: dict[asyncio.Task[Any], asyncio.StreamWriter] = {}

    # -- the kind

    async def add(self, turn: Line, line: str = "x") -> Line:
        state = {"lines": []} | (turn["state"] or {})
        state["lines"] = [*state["lines"], line]
        return {"ok": len(state["lines"]), "state": state}

    async def add_slowly(self, turn: Line, gate: str) -> Line:
        await GATES[gate].pass_through()
        await asyncio.sleep(0)  # lets every other line of the request begin first
        return await self.add(turn, gate)

    async def add_later(self, turn: Line, line: str, after: float, name: str | None = None) -> Line:
        at_ms = turn["now_ms"] + after * 1000
        reminder = {"name": name, "method": "add", "args": [line], "at_ms": at_ms}
        return {"ok": None, "reminders": [reminder]}

    async def cancel(self, _: Line) -> Line:
        return {"ok": None, "reminders": [{"name": "add"}]}

    async def pass_on(self, _: Line, key: str, line: str = "x") -> Line:
        return {"ok": None, "tells": [{"kind": "Log", "method": "add", "key": key, "args": [line]}]}

    async def answer(self, _: Line, given: Line) -> Line:
        """Answer whatever the caller dictates."""
        return given

    async def read(self, turn: Line) -> Line:
        return {"ok": (turn["state"] or {}).get("lines", [])}

    async def chain(self, turn: Line, keys: list[str], gate: str = "") -> Line:
        """Call each key's entity from the previous one; the last returns its lines."""
        title, args = ("Log.chain", [keys[1:]]) if len(keys) > 1 else ("Log.read", [])
        nested = {"id": f"{turn['id']}-1", "depth": turn["depth"] + 1}
        while True:
            got = await call(self.url, title, keys[0], *args, **nested, timeout_ms=100_000)
            if got.status not in (429, 503):
                break
            await asyncio.sleep(0.05)
        if gate:
            await GATES[gate].pass_through()
        return {"ok": got.body} if got.status == 200 else {"failed": str(got.body)}

    # -- the server

    @property
    def manifest(self) -> Line:
        methods = dict.fromkeys(self.turns, "turn") | dict.fromkeys(self.shared, "shared")
        methods |= self.modes
        kinds = {"Log": {"version": self.version, "methods": methods, **self.more}}
        digest = f"v{self.version}-{len(methods)}-{len(self.more)}"
        return {
            "private": self.is_private,
            "protocol": 3 if "maps" in self.more else 2 if self.more else 1,
            "digest": digest,
            "batch": self.batch,
            "kinds": kinds,
            **({"converts": True} if self.convert else {}),
        }

    async def start(self) -> None:
        self._server = await asyncio.start_server(self._serve, "127.0.0.1", self.port)
        self.port = self._server.sockets[0].getsockname()[1]

    def crash(self) -> None:
        """End all connections, as a process does that is killed and restarted at once."""
        for task, writer in self._connections.items():
            writer.transport.abort()
            if not task.cancelling():
                task.cancel()

    async def stop(self) -> None:
        assert self._server is not None
        # Let connections that were just accepted reach `_serve`; asyncio would leak them.
        for listener in self._server.sockets:
            asyncio.get_running_loop().remove_reader(listener.fileno())
        for _ in range(8):
            await asyncio.sleep(0)
        self._server.close()
        self.crash()
        await asyncio.gather(*self._connections)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.current_task()
        self._connections[task] = writer
        ends = (asyncio.IncompleteReadError, ConnectionError, asyncio.CancelledError)
        with contextlib.suppress(*ends):
            while True:
                first, headers = await read_head(reader)
                self.secrets.add((first.split()[0], headers.get("parti-host-secret")))
                body = await reader.readexactly(int(headers.get("content-length", 0)))
                if first.startswith("GET /parti/manifest "):
                    writer.write(plain(self.manifest_status, json.dumps(self.manifest).encode()))
                elif headers["parti-manifest"] != self.manifest["digest"]:
                    writer.write(plain(409))
                elif self.response:
                    writer.write(self.response)
                    self.response = b""
                else:
                    await self._run([*map(json.loads, body.splitlines())], reader, writer)
        writer.transport.abort()
        del self._connections[task]

    async def _run(self, lines: list[Line], reader: asyncio.StreamReader, writer) -> None:
        async def one(line: Line) -> None:
            methods = self.turns | self.shared | {"|convert": self.convert}
            work = methods[line["method"]](line, *line["args"])
            if isinstance(work, AsyncIterator):
                async for given in work:
                    write(line, given, None)
            else:
                write(line, await work, 1 if self.batch == 1 else None)

        def write(line: Line, given: Line | bytes, indent: int | None) -> None:
            if not isinstance(given, bytes):
                given = json.dumps({"n": line["n"], **given}, indent=indent).encode()
            if not writer.is_closing():
                writer.write(b"%x\r\n%b\n\r\n" % (len(given) + 1, given))

        self.seen += lines
        self.requests.append(lines)
        writer.write(b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n")
        work, hangup = asyncio.gather(*map(one, lines)), asyncio.ensure_future(reader.read(1))
        try:
            await asyncio.wait([work, hangup], return_when=asyncio.FIRST_COMPLETED)
            if not work.done():
                self.hangups += 1
                raise ConnectionResetError
            work.result()
        finally:
            work.cancel()
            hangup.cancel()
            await asyncio.gather(work, hangup, return_exceptions=True)
        writer.write(b"0\r\n\r\n")


def plain(status: int, body: bytes = b"") -> bytes:
    return b"HTTP/1.1 %d X\r\ncontent-length: %d\r\n\r\n%b" % (status, len(body), body)


async def main() -> None:
    await Application(port=int(os.environ["PORT"]), url=os.environ["PARTI_URL"]).start()
    await asyncio.Event().wait()


if __name__ == "__main__":
    asyncio.run(main())
