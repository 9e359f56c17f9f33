"""The rate of slow nested calls, compared with a release: `python -m tests.bench.nested_calls`.

A shared method gathers 1,000 calls of a shared method that waits 100 ms. Both versions run a
cluster of one member, and their rounds alternate.
"""

import argparse
import asyncio
import statistics
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

import parti
from tests.process.waiting.clusters import TIMEOUT_S, python_cluster
from tests.process.waiting.graphs import ALL_PARTITIONS, KEYS, KEYS_PER_PARTITION, Gather, chain
from tests.process.waiting.nodes import gathered
from tests.released.programs import LAST_VERSION, RUNNABLE, TODAY, released

CALLS, PAUSE_MS = 1_000, 100
# The number of called keys in each partition, and their partition. The caller is in the first.
TARGETS = {
    "another entity": (1, 1),
    "the caller's entity": (1, 0),
    "one partition": (KEYS_PER_PARTITION, 0),
    "all partitions": (KEYS_PER_PARTITION, ALL_PARTITIONS),
}


async def rate(address: str, keys: int, partition: int) -> float:
    """Return the nested calls per second of one gather."""
    calls = chain(Gather("run"), Gather("run", CALLS, keys, partition, pause_ms=PAUSE_MS))
    async with parti.Client(address) as client:
        await gathered(client.entity, Gather("run"), 0, KEYS[0][0], TIMEOUT_S)
        began = time.monotonic()
        assert await gathered(client.entity, calls, 0, KEYS[0][0], TIMEOUT_S) == calls.calls()
        return CALLS / (time.monotonic() - began)


async def compare(addresses: list[str], rounds: int) -> None:
    """Print the median rates of both clusters, and the median of their ratios."""
    for name, target in TARGETS.items():
        rates = {address: [] for address in addresses}
        for number in range(1 + rounds):  # the first loads the entities
            for address in addresses[:: 1 if number % 2 else -1]:
                rates[address].append(await rate(address, *target))
        old, new = (rates[address][1:] for address in addresses)
        ratio = statistics.median(b / a for a, b in zip(old, new, strict=True))
        before, now = statistics.median(old), statistics.median(new)
        sys.stdout.write(f"{name}: {before:,.0f} calls/s before, {now:,.0f} now, {ratio:.2f}\n")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--release", choices=RUNNABLE, default=LAST_VERSION)
    parser.add_argument("--rounds", type=int, default=11)
    given = parser.parse_args()
    with ExitStack() as stack:
        addresses = []
        for programs in (released(RUNNABLE[given.release]), TODAY):
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
            addresses.append(stack.enter_context(python_cluster(folder, 1, programs)))
        asyncio.run(compare(addresses, given.rounds))


if __name__ == "__main__":
    main()
