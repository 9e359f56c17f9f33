"""An HTTP server that records each request for the judge, and takes its time.

    python -m tests.process.networks.server NOTES_FOLDER PORT

`POST /docs/KEY/ID` is answered with its body and its epoch. A partition's requests run in turn. The
work on a request ends when its connection closes, as the gateway's guarantee requires.
The ids `slow` and `streamed` ask for a long answer, which takes no turn and is not recorded.
"""

import asyncio
import os
import sys
from collections import defaultdict
from contextlib import suppress
from pathlib import Path

import h11

from tests.parti_gateway.wire import Peer, response
from tests.process.recorder import Recorder

WORK_MS = 20
LONG_S = 2
LONG_KINDS = ("slow", "streamed")
LONG_ANSWER = bytes(range(10))


async def long_answer(kind):
    """Yield LONG_ANSWER within LONG_S: byte by byte if it is streamed, and otherwise at the end."""
    chunks = [bytes([each]) for each in LONG_ANSWER] if kind == "streamed" else [LONG_ANSWER]
    for chunk in chunks:
        await asyncio.sleep(LONG_S / len(chunks))
        yield chunk


async def main(folder, port):
    recorder = Recorder(Path(folder), os.environ["PARTI_MEMBER"])
    turns = defaultdict(asyncio.Lock)

    async def work(peer, request):
        if (name := request.line.rpartition("/")[2]) in LONG_KINDS:
            head = response(LONG_ANSWER, headers="Connection: close\r\n").removesuffix(LONG_ANSWER)
            async for chunk in long_answer(name):
                peer.send(head + chunk)
                head = b""
            return
        partition, epoch = (int(request.headers[f"parti-{n}"]) for n in ("partition", "epoch"))
        async with turns[partition]:
            with recorder.inside(partition, epoch, name):
                await asyncio.sleep(WORK_MS / 1000)
        peer.send(response(request.body, headers=f"Epoch: {epoch}\r\nConnection: close\r\n"))

    async def serve(reader, writer):
        peer = Peer(reader, writer)
        with suppress(OSError, h11.ProtocolError):
            if request := await peer.read_request():
                working = asyncio.create_task(work(peer, request))
                await peer.ending()
                working.cancel()
        writer.close()

    await (await asyncio.start_server(serve, "127.0.0.1", int(port))).serve_forever()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
