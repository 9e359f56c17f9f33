"""The worker against which the clients of the SDKs are tested.

It streams the comma-separated parts of a message back. The parts `describe`, `fail` and `hang` do
what they say instead.
"""

import asyncio
import json

import parti


async def echo(message: parti.Message):
    for part in message.payload.split(b","):
        if part == b"fail":
            raise ValueError("as requested")
        if part == b"hang":
            await asyncio.Event().wait()
        if part == b"describe":
            key = message.key.decode()
            yield json.dumps([key, message.partition, message.epoch, dict(message.headers)])
        else:
            yield part


if __name__ == "__main__":
    parti.Worker(echo, concurrency="key").run_forever()
