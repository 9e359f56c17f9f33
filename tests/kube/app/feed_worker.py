"""Read an endless feed, and write each record to a database, with the fence of the manual.

`python -m tests.kube.app.feed_worker FILE PARTITIONS`, beside a sidecar. FILE gets a line for each
record: its partition, position and epoch, and 1 if the database accepted it, otherwise 0. The
database is the SQLite file `records.db` beside FILE.
"""

import asyncio
import itertools
import sqlite3
import sys
from pathlib import Path

import parti
from parti.feeds import Record, Source

RECORD_EVERY_S = 0.2
BUSY_TIMEOUT_S = 30.0
SCHEMA = """
CREATE TABLE IF NOT EXISTS fences (partition INTEGER PRIMARY KEY, epoch BIGINT NOT NULL);
CREATE TABLE IF NOT EXISTS records (partition INTEGER, position INTEGER, epoch BIGINT);
"""
FENCE = """
INSERT INTO fences (partition, epoch) VALUES (:partition, :epoch)
ON CONFLICT (partition) DO UPDATE SET epoch = excluded.epoch
WHERE fences.epoch <= excluded.epoch;
"""


class Numbers(Source):
    """A stream whose partitions each hold the records 1, 2, 3 and so on."""

    name = "numbers"

    def __init__(self, partitions):
        self.partitions = partitions

    async def read(self, partition, after):
        key = next(
            key for key in map(str, itertools.count()) if self.partition_of(key) == partition
        )
        for number in itertools.count(int(after or 0) + 1):
            yield Record(str(number), key.encode(), b"")
            await asyncio.sleep(RECORD_EVERY_S)


def write(database, message):
    """Store a record, unless a later owner has written. Return whether it was stored."""
    row = {"partition": message.partition, "position": message.position, "epoch": message.epoch}
    with database:
        database.execute("BEGIN IMMEDIATE")
        if database.execute(FENCE, row).rowcount == 0:
            return False
        database.execute("INSERT INTO records VALUES (:partition, :position, :epoch)", row)
    return True


def main():
    path = Path(sys.argv[1])
    records = path.with_name("records.db")
    database = sqlite3.connect(records, timeout=BUSY_TIMEOUT_S, isolation_level=None)
    database.execute("PRAGMA synchronous=OFF")
    database.executescript(SCHEMA)
    with path.open("a", buffering=1) as file:

        async def handle(message):
            stored = write(database, message)
            file.write(f"{message.partition} {message.position} {message.epoch} {stored:d}\n")

        parti.Worker(handle, sources=[Numbers(int(sys.argv[2]))]).run_forever()


if __name__ == "__main__":
    main()
