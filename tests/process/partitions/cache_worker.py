"""A worker that is only a cache: it replies with a key's cached value, and caches the payload.

    python -m tests.process.partitions.cache_worker [--cold] [--prepares] [--padding BYTES]

An empty reply is a miss. A message without a key is answered with how its partition was prepared.
"""

import argparse
import json
import os

import parti


class Cache:
    """The cached values by partition. `padding` bytes are added to the memory of each."""

    def __init__(self, padding: int) -> None:
        self.values: dict[int, dict[str, str]] = {}
        self.prepared: dict[int, str] = {}
        self._padding = bytes(padding)

    async def handle(self, message: parti.Message) -> str:
        if not message.key:
            return self.prepared[message.partition]
        values, key = self.values[message.partition], message.key.decode()
        before, values[key] = values.get(key, ""), message.payload.decode()
        return before

    async def prepare(self, partition: int) -> str:
        """Return "ahead" if the partition's old owner still answers, or else "late"."""
        async with parti.Client() as client:
            owner = await client.locate(partition=partition)
            if owner.owner_name == os.environ["PARTI_MEMBER"]:
                return "late"
            reply = await client.send(partition=partition, payload=b"")
            return "ahead" if reply.epoch == owner.epoch else "late"

    async def on_assigned(
        self,
        partition: int,
        _epoch: int,
        lineage: parti.Lineage,
        memory: bytes | None,
        prepared: str | None,
    ) -> None:
        found = json.loads(memory[: memory.index(b"\n")]) if memory else {}
        self.values[partition] = {key: value for key, value in found.items() if lineage.owns(key)}
        self.prepared[partition] = prepared or ""

    async def on_revoked(self, partition: int, _epoch: int) -> bytes:
        return b"%b\n%b" % (json.dumps(self.values.pop(partition)).encode(), self._padding)


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--cold", action="store_true")
    parser.add_argument("--prepares", action="store_true")
    parser.add_argument("--padding", type=int, default=0)
    arguments = parser.parse_args()
    cache = Cache(arguments.padding)
    parti.Worker(
        cache.handle,
        on_assigned=cache.on_assigned,
        on_revoked=cache.on_revoked,
        prepare=cache.prepare if arguments.prepares else None,
        memory_format=None if arguments.cold else "cache-1",
    ).run_forever()


if __name__ == "__main__":
    main()
