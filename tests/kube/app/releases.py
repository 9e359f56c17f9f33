"""Releases of a worker, and the load for them. Handlers sleep, so they use no processor.

`python -m tests.kube.app.releases RELEASE [DATABASE]` runs a worker beside a sidecar. With
`send PER_S` or `call PER_S`, it runs beside a sender and prints the outcome of each request.
"""

from __future__ import annotations

import asyncio
import itertools
import os
import signal
import sys

import asyncpg

import parti

HANDLERS, HANDLER_S = 4, 0.25  # of each pod
KEYS, TIMEOUT_S = 1_000, 2.5


class Account(parti.Entity):
    turns: int = 0

    @parti.shared
    async def add(self) -> int:
        return self.turns + 1

    @parti.shared
    async def pay(self) -> None:
        await self.entity(Account, f"payee-{self.key}").add()


class NextAccount(Account, name="Account"):
    """Its payments fail until the payee's pod is updated too."""

    version = 2

    @parti.shared
    async def credit(self) -> int:
        return self.turns

    @parti.shared
    async def pay(self) -> None:
        try:
            await self.entity(NextAccount, f"payee-{self.key}", timeout=0.5).credit()
        except parti.PartiError as error:
            raise RuntimeError("the payee does not answer") from error


def worker(release, database=""):
    if kind := {"entities-1": Account, "entities-2": NextAccount}.get(release):
        return parti.EntityWorker(kind, store=database)

    async def handle(message):
        if release == "raising" or (release == "poisoned" and message.payload == b"hot"):
            raise ValueError(release)
        if database:
            await (await asyncpg.connect(database)).close()
        await asyncio.sleep(0 if message.payload == b"hot" else HANDLER_S)

    # With serial partitions, a message that waits for its turn would hold a handler's credit.
    return parti.Worker(handle, credits=HANDLERS, concurrency="free")


async def report(request):
    try:
        await request
        sys.stdout.write("ok\n")
    except parti.PartiError as error:
        sys.stdout.write(f"{type(error).__name__}\n")


async def generate_load(how, per_s):
    loop = asyncio.get_running_loop()
    async with parti.Client() as client, asyncio.TaskGroup() as tasks:
        if how == "send":
            await client.send(key="first")  # waits for the sender to start
        begun_s = loop.time()
        for number in itertools.count():
            await asyncio.sleep(begun_s + number / per_s - loop.time())
            key = f"key-{number % KEYS}"
            if how == "call":
                tasks.create_task(report(client.entity(Account, key).pay()))
                continue
            tasks.create_task(report(client.send(key=key, timeout=TIMEOUT_S)))
            if number % 10 == 0:
                tasks.create_task(report(client.send(key="hot", payload=b"hot", timeout=TIMEOUT_S)))


if __name__ == "__main__":
    if sys.argv[1] in ("send", "call"):
        signal.signal(signal.SIGTERM, lambda *_: os._exit(0))  # process 1 has no default action
        asyncio.run(generate_load(sys.argv[1], float(sys.argv[2])))
    else:
        worker(*sys.argv[1:]).run_forever()
