"""`nats_responder URL SUBJECT`: replies with the payload through nats-py, until its input ends."""

import asyncio
import sys

import nats
import uvloop
from nats.aio.msg import Msg


async def echo(message: Msg) -> None:
    await message.respond(message.data)


async def respond(url: str, subject: str) -> None:
    async with await nats.connect(url) as client:
        await client.subscribe(subject, cb=echo)
        await client.request(subject, timeout=30)  # proves that the server has the subscription
        print("ready", flush=True)
        await asyncio.to_thread(sys.stdin.read)


if __name__ == "__main__":
    uvloop.run(respond(*sys.argv[1:]))
