"""A server that knows nothing of parti, except where its options say so.

`POST /docs/KEY` increments a counter behind a write-through cache. A WebSocket at the same path
opens the document KEY, which is saved and forgotten after its last connection. The store is a
folder that all servers share, and every server appends what it does to the journal there.
"""

import argparse
import asyncio
import json
import os
import re
import socket
from collections import Counter
from contextlib import suppress
from pathlib import Path

import h11

from parti_common.clocks import lease_clock_ms
from tests.parti_gateway.wire import CLOSE, SWITCHING, Message, Peer, frame, response


class Server:
    def __init__(self, options: argparse.Namespace) -> None:
        self.options = options
        self.member = os.environ["PARTI_MEMBER"]
        self.cache: dict[str, tuple[int, str, str]] = {}  # value, partition and epoch
        self.editors: Counter[str] = Counter()
        self.unread: list[Peer] = []  # the loop keeps no reference to a connection that is paused

    def note(self, what: str, key: str, **more: object) -> None:
        line = {"ms": lease_clock_ms(), "member": self.member, "what": what, "key": key, **more}
        with (self.options.store / "journal").open("a") as journal:
            journal.write(json.dumps(line) + "\n")

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        peer = Peer(reader, writer)
        with suppress(OSError, h11.ProtocolError):
            while await self.reads_request(peer) and (request := await peer.read_request()):
                if "upgrade" in request.headers:
                    await self.edit(peer, request)
                    break
                peer.send(await self.answer(peer, request))
        writer.close()

    async def reads_request(self, peer: Peer) -> bool:
        """Serve a request whose body is not read first; return True for any other request."""
        found = re.match(rb"\w+ /docs/\w+/(ignore|hold|endless) ", await peer.peek_head())
        if found is None:
            return await self.answer_early(peer)
        held = peer.writer.get_extra_info("socket")
        for option in (socket.SO_SNDBUF, socket.SO_RCVBUF):  # the gateway must hold the bytes
            held.setsockopt(socket.SOL_SOCKET, option, 32 << 10)
        if found[1] == b"ignore":
            peer.writer.transport.pause_reading()
        else:
            peer.send(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n" % (1 << 40))
        if found[1] == b"endless":
            while True:
                peer.send(bytes(64 << 10))
                await peer.writer.drain()
        self.unread.append(peer)
        await peer.writer.wait_closed()
        return False

    async def answer_early(self, peer: Peer) -> bool:
        """Answer a `POST /docs/KEY/early` before its body; return True for any other request."""
        head = await peer.peek_head()
        if not (found := re.match(rb"POST /docs/(\w+)/early ", head)):
            return True
        peer.send(response(status=202))
        self.note(f"read {len((await peer.ending())[0]) - len(head)}", found[1].decode())
        return False

    async def answer(self, peer: Peer, request: Message) -> bytes:
        method, path = request.line.split()
        _, kind, key, *rest = [*path.split("/"), ""]
        if kind == "health" and (self.options.store / "sick").exists():
            return response(status=503)
        if kind == "cache":
            self.cache.pop(key, None)
        elif kind == "partitions":
            self.note(method, key)
            self.cache = {k: held for k, held in self.cache.items() if held[1] != key}
        elif kind == "docs" and rest[:1] == ["stream"]:
            peer.send(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n.")
            while not (self.options.store / "finish").exists():  # noqa: ASYNC110
                await asyncio.sleep(0.02)
            return b"."
        elif kind == "docs" and rest[:1] == ["trailer"]:
            return b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n0\r\nSum: 1\r\n\r\n"
        elif kind == "docs":
            value = self.count(key, request.headers, step=int(method == "POST"))
            body = {"member": self.member, "value": value, **request.headers}
            return response(json.dumps(body).encode())
        return response(self.member.encode())

    def count(self, key: str, headers: dict[str, str], step: int) -> int:
        file, epoch = self.options.store / f"{key}.count", headers["parti-epoch"]
        held = self.cache.get(key)
        if held is None or (self.options.check_epoch and held[2] != epoch):
            held = (int(file.read_text()) if file.exists() else 0, "", "")
        self.cache[key] = held[0] + step, headers["parti-partition"], epoch
        if step:
            file.write_text(str(held[0] + step))
        return held[0] + step

    async def edit(self, peer: Peer, request: Message) -> None:
        key, epoch = request.headers["parti-key"], int(request.headers["parti-epoch"])
        self.editors[key] += 1
        self.note("opened", key, epoch=epoch)
        peer.send(SWITCHING + frame(f"{self.member} {epoch}".encode()))
        with suppress(OSError, asyncio.IncompleteReadError):
            while (message := await peer.read_frame())[0] != CLOSE:
                self.note("edit", key, text=message[1].decode())
                peer.send(frame(message[1]))
            peer.send(frame(message[1], CLOSE))
        peer.writer.close()
        self.note("closed", key)
        self.editors[key] -= 1
        if not self.editors[key]:
            await asyncio.sleep(self.options.save_s)
            self.note("saved", key)


async def serve(options: argparse.Namespace) -> None:
    server = await asyncio.start_server(Server(options).serve, "127.0.0.1", int(os.environ["PORT"]))
    await server.serve_forever()


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("store", type=Path)
    parser.add_argument("--save-s", type=float, default=0.0)
    parser.add_argument("--check-epoch", action="store_true")
    asyncio.run(serve(parser.parse_args()))


if __name__ == "__main__":
    main()
