"""How servers end a response and treat its connection, for the tests of both HTTP/1.1 clients."""

import asyncio
import sys
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.parti_gateway.wire import Peer
from tests.programs import Packaged, program

BODY = b"data: a\n\n"
EVENTS, JSON = "Content-Type: text/event-stream", "Content-Type: application/json"
CHUNKED, LENGTH = "Transfer-Encoding: chunked", f"Content-Length: {len(BODY)}"
CLOSE, KEEP_ALIVE = "Connection: close", "Connection: keep-alive"
AIOHTTP = "Server: Python/3.11 aiohttp/3.14.5"
DATE = "date: Tue, 05 Jan 2027 12:00:00 GMT"
_TIME_WAIT = "06"

needs_linux = pytest.mark.skipif(sys.platform != "linux", reason="reads Linux's table of sockets")


@dataclass(frozen=True)
class Ending:
    """A response's header lines, and whether a client should reuse its connection.

    If it `closes_late`, the client should leave it open without reusing it.
    """

    lines: tuple[str, ...]
    is_reused: bool = False
    closes_late: bool = False
    status: str = "HTTP/1.1 200 OK"

    @property
    def pieces(self) -> list[bytes]:
        head = "\r\n".join([self.status, *self.lines, "", ""]).encode()
        if CHUNKED in self.lines:
            return [head, b"%x\r\n%b\r\n" % (len(BODY), BODY), b"0\r\n\r\n"]
        return [head, BODY]

    async def send(self, server: Peer, *, in_pieces: bool) -> None:
        for piece in self.pieces if in_pieces else [b"".join(self.pieces)]:
            server.send(piece)
            for _ in range(5):  # lets the client read it
                await asyncio.sleep(0)
        if CHUNKED not in self.lines and LENGTH not in self.lines:
            server.writer.write_eof()


ENDINGS = {
    "llama.cpp's stream": Ending((EVENTS, CHUNKED, "Keep-Alive: timeout=5, max=100")),
    "a stream that promises keep-alive": Ending((CHUNKED, KEEP_ALIVE, EVENTS), closes_late=True),
    "sse-starlette's stream": Ending((EVENTS, CHUNKED, KEEP_ALIVE, "server: uvicorn")),
    "uvicorn's stream without its name": Ending((DATE, EVENTS, CHUNKED, KEEP_ALIVE)),
    "the date in another spelling": Ending((EVENTS, CHUNKED, KEEP_ALIVE, DATE.upper())),
    "the date in another header": Ending(
        (EVENTS, CHUNKED, KEEP_ALIVE, f"X-{DATE}"), closes_late=True
    ),
    "that promise in another spelling": Ending(
        (EVENTS, CHUNKED, "connection:x, Keep-Alive"), closes_late=True
    ),
    "that promise beside a close": Ending((EVENTS, CHUNKED, KEEP_ALIVE, CLOSE)),
    "that promise in another header": Ending((EVENTS, CHUNKED, f"X-{KEEP_ALIVE}")),
    "aiohttp's stream": Ending((EVENTS, CHUNKED, DATE, AIOHTTP), closes_late=True),
    "aiohttp's stream with the promise": Ending(
        (EVENTS, CHUNKED, AIOHTTP, KEEP_ALIVE), closes_late=True
    ),
    "aiohttp's stream that announces its close": Ending((EVENTS, CHUNKED, AIOHTTP, CLOSE)),
    "aiohttp in another header": Ending((EVENTS, CHUNKED, f"X-{AIOHTTP}")),
    "a stream in another spelling": Ending(
        ("content-TYPE:Text/Event-Stream; charset=utf-8", CHUNKED)
    ),
    "a stream with an error status": Ending((EVENTS, CHUNKED), status="HTTP/1.1 500 No"),
    "a stream that announces its close": Ending((EVENTS, CHUNKED, CLOSE)),
    "a stream until the end of file": Ending((EVENTS,)),
    "a stream of HTTP/1.0": Ending((EVENTS,), status="HTTP/1.0 200 OK"),
    "a plain stream": Ending((EVENTS, CHUNKED)),
    "events with a length": Ending((EVENTS, LENGTH), is_reused=True),
    "JSON with a length": Ending((JSON, LENGTH), is_reused=True),
    "JSON in chunks": Ending((JSON, CHUNKED), is_reused=True),
    "chunks without a type": Ending((CHUNKED,), is_reused=True),
    "the type in another header": Ending((JSON, f"X-{EVENTS}", CHUNKED), is_reused=True),
    "JSON that announces its close": Ending((JSON, LENGTH, CLOSE)),
    "JSON of HTTP/1.0": Ending((JSON, LENGTH), status="HTTP/1.0 200 OK"),
}


@dataclass(frozen=True)
class RealServer:
    """A server that saves each request's body as a file's name, after the end of its stream."""

    file: str
    arguments: tuple[str, ...] = ()
    libraries: str = ""  # a name in `tests/programs.py`

    def command(self, saved: Path) -> list[str]:
        source = Path(__file__).with_name("servers") / self.file
        runtime = sys.executable if source.suffix == ".py" else Packaged("nodejs").get("node")
        path = [f"PYTHONPATH={program(self.libraries)}"] if self.libraries else []
        return ["/usr/bin/env", *path, str(runtime), str(source), str(saved), *self.arguments]


REAL_SERVERS = {
    "Sanic": RealServer("sanic_server.py", libraries="sanic"),
    "aiohttp": RealServer("aiohttp_server.py"),
    "aiohttp that cancels": RealServer("aiohttp_server.py", arguments=("cancels",)),
    "uvicorn": RealServer("uvicorn_server.py"),
    "Node": RealServer("node_server.mjs"),
}


def is_in_time_wait(server: Peer) -> bool:
    """Return whether the client's end of the server's connection is in TIME_WAIT."""
    ends = [f":{server.writer.get_extra_info(name)[1]:04X}" for name in ("peername", "sockname")]
    rows = map(str.split, Path("/proc/net/tcp").read_text().splitlines())
    return any([row[1][-5:], row[2][-5:], row[3]] == [*ends, _TIME_WAIT] for row in rows)
