"""Prints the messages of its ordinal's partition of four: `static_reader.py TEMPLATE STREAM`.

Without a stream it reads core NATS. The payload `fail` fails once, and `slow` takes a second.
"""

import asyncio
import os
import sys

from parti.nats import StaticReader

failures = [ValueError("out of stock")]


async def handle(message):
    if message.data == b"fail" and failures:
        raise failures.pop()
    if message.data == b"slow":
        os.write(1, b"began\n")
        await asyncio.sleep(1)
    os.write(1, b"ran %s %.8s\n" % (reader.key_of(message), message.data))


if __name__ == "__main__":
    template, stream = sys.argv[1:]
    durable = stream and "app-{{partition}}"
    reader = StaticReader(template, 4, handle, stream=stream, durable=durable)
    reader.run_forever()
