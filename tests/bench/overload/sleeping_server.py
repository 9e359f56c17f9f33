"""An HTTP server that works on at most ARGUMENT requests at once, as a pool of threads does.

The body of a POST, or the query of a GET, gives the seconds of work. A negative number ends the
process. A request runs to its end even if its client has gone.
"""

import asyncio
import os
import re
import sys
from contextlib import closing, suppress

import uvloop


async def main(threads: asyncio.Semaphore) -> None:
    async def serve(reader, writer) -> None:
        with closing(writer), suppress(OSError, asyncio.IncompleteReadError):
            while not writer.is_closing():
                head = await reader.readuntil(b"\r\n\r\n")
                length = re.search(rb"(?i)content-length: (\d+)", head)
                body = await reader.readexactly(int(length[1])) if length else b""
                work_s = float(body or head.split()[1].partition(b"?")[2] or 0)
                if work_s < 0:
                    os._exit(1)
                async with threads:
                    await asyncio.sleep(work_s)
                if not writer.is_closing():
                    writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")

    server = await asyncio.start_server(serve, "127.0.0.1", int(os.environ["PORT"]), backlog=1_024)
    await server.serve_forever()


if __name__ == "__main__":
    uvloop.run(main(asyncio.Semaphore(int(sys.argv[1]))))
