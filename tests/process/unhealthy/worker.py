"""The application of `test_failover.py`: `entities URLS` or `function URLS`.

URLS is a JSON file with each member's own URL of the database.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import sys
import time
from pathlib import Path
from urllib.parse import urlsplit

import parti

TLS_REQUEST = bytes.fromhex("0000000804d2162f")  # PostgreSQL answers it with one byte


class Counter(parti.Entity):
    count: int = 0

    async def add(self, cpu_s: float = 0.0) -> int:
        time.sleep(cpu_s)  # noqa: ASYNC251 - occupies the worker as computing would
        self.count += 1
        return self.count

    @parti.shared
    async def read(self) -> int:
        return self.count


async def ask(url: str) -> None:
    reader, writer = await asyncio.open_connection(urlsplit(url).hostname, urlsplit(url).port)
    with contextlib.closing(writer):
        writer.write(TLS_REQUEST)
        await reader.readexactly(1)


def main(mode: str, urls: str) -> None:
    url = json.loads(Path(urls).read_text())[os.environ["PARTI_MEMBER"]]

    async def handle(message: parti.Message) -> bytes:
        if message.payload != b"read":
            await ask(url)
        return message.payload

    if mode == "entities":
        parti.EntityWorker(Counter, store=url).run_forever()
    else:
        parti.Worker(handle, concurrency="key", health_check=lambda: ask(url)).run_forever()


if __name__ == "__main__":
    main(*sys.argv[1:3])
