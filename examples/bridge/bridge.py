"""A bridge from a queue without partitions to the owners of its keys.

    python bridge.py JOBS

Run it beside any number of sidecars: a lock lets one of them read. The last token of a subject is
the key. A record is acknowledged only when its handler has returned, so it runs at least once.
"""

import asyncio
import logging
import os
import sys

import nats
from nats.aio.msg import Msg
from nats.js.api import ConsumerConfig

import parti

BATCH = 256
SEND_S = 5.0  # shorter than the lock's lifetime, so a former reader's messages expire
PAUSE_S = 0.5
ACK_WAIT_S = 30.0

logger = logging.getLogger("bridge")


async def forward(client: parti.Client, lock: parti.Lock, key: str, records: list[Msg]) -> None:
    """Send the records of one key in order, and acknowledge each after its handler has run."""
    while records and lock.held:
        try:
            await client.send(key=key, payload=records[0].data, timeout=SEND_S, idempotent=True)
        except parti.PartiError as error:
            logger.warning("%r is sent again: %s", key, error)
            for waiting in records:
                await waiting.in_progress()
            await asyncio.sleep(PAUSE_S)
        else:
            await records.pop(0).ack()


async def bridge(stream: str) -> None:
    """Forward a stream's records. Raises `parti.LockLost` if another reader may have taken over."""
    async with (
        await nats.connect(os.environ.get("NATS_URL", "nats://127.0.0.1:4222")) as connection,
        parti.Client() as client,
        client.lock(f"bridge/{stream}") as lock,
    ):
        config = ConsumerConfig(ack_wait=ACK_WAIT_S, max_ack_pending=BATCH)
        queue = await connection.jetstream().pull_subscribe("", "bridge", stream, config)
        while True:
            lock.check()
            try:
                fetched = await queue.fetch(BATCH, timeout=PAUSE_S)
            except TimeoutError:
                continue
            by_key: dict[str, list[Msg]] = {}
            for record in fetched:
                by_key.setdefault(record.subject.rpartition(".")[2], []).append(record)
            await asyncio.gather(*(forward(client, lock, *one) for one in by_key.items()))


if __name__ == "__main__":
    asyncio.run(bridge(sys.argv[1]))
