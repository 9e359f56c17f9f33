"""The application of a parti member: an echo worker and a caller. `Member.java` is its peer.

Its argument is the timeout of calls in seconds. It answers each command on its standard input with
a line `reply VALUE`:

    probe INTERVAL_NS KEY...      calls the keys in turn from now on; see `records.py`
    rate IN_FLIGHT KEYS SECONDS   replies with the answers per second of a closed loop
"""

import asyncio
import random
import sys
import time

import uvloop

import parti
from tests.bench.pekko.probing import probe, write

PAYLOAD = b"x" * 256


async def echo(message):
    if message.key.startswith(b"p"):
        write("run", message.key.decode(), time.monotonic_ns(), message.epoch)
    return message.payload


class Caller:
    def __init__(self, client, timeout_s):
        self._client, self._timeout_s = client, timeout_s

    async def call(self, key):
        try:
            await self._client.send(key=key, payload=PAYLOAD, timeout=self._timeout_s)
        except parti.PartiError:
            return False
        return True

    async def rate(self, in_flight, keys, seconds):
        async def repeat():
            answers = 0
            while time.monotonic() < begun_s + seconds:
                answers += await self.call(random.choice(names))
            return answers

        names, begun_s = [b"k%d" % number for number in range(keys)], time.monotonic()
        answers = await asyncio.gather(*(repeat() for _ in range(in_flight)))
        return sum(answers) / (time.monotonic() - begun_s)


async def serve(timeout_s):
    async with parti.Worker(echo), parti.Client() as client, asyncio.TaskGroup() as tasks:
        caller = Caller(client, timeout_s)
        write("reply", "up")
        while words := (await asyncio.to_thread(sys.stdin.readline)).split():
            match words:
                case ["probe", interval_ns, *keys]:
                    tasks.create_task(probe(caller.call, tasks, int(interval_ns), keys))
                    write("reply", "probing")
                case ["rate", in_flight, keys, seconds]:
                    write("reply", await caller.rate(int(in_flight), int(keys), float(seconds)))
                case _:
                    raise ValueError(f"unknown command {words}")


if __name__ == "__main__":
    uvloop.run(serve(float(sys.argv[1])))
