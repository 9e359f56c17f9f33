"""The Python holders of the table: `programs.py KIND FOLDER [NATS]`.

Every holder, in any language, appends `MEMBER WHAT TOKEN NAME` to the file `notes` when a unit of
work begins and ends. The token is an epoch or a lock's token. A unit lasts for as long as the file
`hold-MEMBER` exists, so the test decides when the holder turns to its backlog.
"""

import asyncio
import os
import sys
import time
from pathlib import Path

import parti
from parti.nats import consume
from tests.parti_gateway.wire import Peer, response
from tests.parti_host.application import Application

LOCK_TTL_S = 3
LOCK_UNITS = 3
POLL_S = 0.02


def note(what, token, name):
    with Path(sys.argv[2], "notes").open("a") as notes:
        notes.write(f"{os.environ['PARTI_MEMBER']} {what} {token} {name}\n")


def is_held_up():
    return Path(sys.argv[2], f"hold-{os.environ['PARTI_MEMBER']}").exists()


def work_in_thread(token, name):
    note("begin", token, name)
    while is_held_up():
        time.sleep(POLL_S)
    note("end", token, name)


async def work(token, name):
    note("begin", token, name)
    while is_held_up():  # noqa: ASYNC110 - another process removes the file
        await asyncio.sleep(POLL_S)
    note("end", token, name)


def coroutine():
    async def handle(message):
        await work(message.epoch, message.payload.decode())

    parti.Worker(handle).run_forever()


def generator():
    def handle(message):
        work_in_thread(message.epoch, message.payload.decode())
        yield b""

    parti.Worker(handle, concurrency="free").run_forever()


def consumer():
    async def records(item):
        async def handle(record):
            await work(item.epoch, record.data.decode())

        await consume(item, "S", "S.one", handle, prefix="app", servers=sys.argv[3])

    worker = parti.Worker()
    worker.each("set")(records)
    worker.run_forever()


async def entities():
    """Serve the entity host. A turn has no epoch, so the order of the owners stands in for it."""

    async def add(turn, name):
        await work({"m2": 1, "m1": 1_000}[os.environ["PARTI_MEMBER"]], name)
        return await application.add(turn, name)

    application = Application(port=int(os.environ["PORT"]))
    application.turns["add"] = add
    await application.start()
    await asyncio.Event().wait()


async def http():
    async def serve(reader, writer):
        peer = Peer(reader, writer)
        while request := await peer.read_request():
            await work(request.headers["parti-epoch"], request.headers["x-name"])
            peer.send(response())

    server = await asyncio.start_server(serve, "127.0.0.1", int(os.environ["PORT"]))
    await server.serve_forever()


async def lock():
    async with parti.Client() as client, client.lock("lock", ttl=LOCK_TTL_S) as held:
        for number in range(LOCK_UNITS):
            await work(held.token, number)  # `token` raises once the lock is lost


def sync_lock():
    with parti.SyncClient() as client, client.lock("lock", ttl=LOCK_TTL_S) as held:
        for number in range(LOCK_UNITS):
            work_in_thread(held.token, number)


if __name__ == "__main__":
    if (started := globals()[sys.argv[1]]()) is not None:
        asyncio.run(started)
