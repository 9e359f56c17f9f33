"""The pause of a full garbage collection, in processor time: `python -m tests.bench.collection`.

A real sidecar holds a store that is full of the smallest keys, and its worker holds ENTITIES carts
of three items. Each process times the regular collections that it runs anyway.
"""

from __future__ import annotations

import asyncio
import gc
import itertools
import runpy
import sys
import tempfile
import time
from pathlib import Path

import parti
from parti_cli.dev.cluster import DevCluster
from parti_common import garbage
from tests.support.waiting import eventually

ENTITIES = 100_000
STORE_BYTES = 32 << 20
BATCH = 1_000
COLLECTIONS = 3
EVERY_S = 1.0


class Cart(parti.Entity):
    items: list[str] = parti.field(list)

    async def fill(self) -> None:
        self.items += ["apple", "pear", "plum"]


def serve(pauses):
    """Run the sidecar or the worker, and append each pause to the file once that exists."""

    def collect(*generation):
        if pauses.exists():
            began_s = time.thread_time()
            untimed(*generation)
            with pauses.open("a") as file:
                file.write(f"{(time.thread_time() - began_s) * 1000:.0f} ")

    untimed, gc.collect = gc.collect, collect
    garbage.COLLECT_EVERY_S, garbage.REST_FACTOR = EVERY_S, 0
    if pauses.name == "sidecar":
        runpy.run_module("parti_sidecar.main", run_name="__main__")
    else:
        parti.EntityWorker(Cart, store=f"sqlite:///{pauses}.db", sleep_after=3_600).run_forever()


async def report(title, pauses):
    pauses.touch()
    await eventually(lambda: len(pauses.read_text().split()) >= COLLECTIONS, "it collects")
    print(f"{pauses.name} {title}: {pauses.read_text()}ms", flush=True)
    pauses.unlink()


async def measure(folder, address):
    async with parti.Client(address) as client:
        await report("with an empty store", folder / "sidecar")
        await report("without entities", folder / "worker")
        for first in itertools.count(0, BATCH):
            puts = (client.kv.put(f"{n:x}", "v") for n in range(first, first + BATCH))
            results = await asyncio.gather(*puts, return_exceptions=True)
            if errors := [each for each in results if isinstance(each, Exception)]:
                break
        keys = first + BATCH - len(errors)
        await report(f"with {keys} keys ({errors[0].reason.name})", folder / "sidecar")
        for first in range(0, ENTITIES, BATCH):
            carts = (client.entity(Cart, str(n)) for n in range(first, first + BATCH))
            await asyncio.gather(*(cart.fill() for cart in carts))
        await report(f"with {ENTITIES} entities", folder / "worker")


def main():
    with tempfile.TemporaryDirectory() as name:
        folder, own = Path(name), [sys.executable, "-m", "tests.bench.collection"]
        with DevCluster(folder / "cluster", sidecar_command=[*own, f"{name}/sidecar"]) as cluster:
            flags = ["--kv-bytes-max", str(STORE_BYTES), "--lease-ttl-ms", "20000"]
            cluster.up(1, worker=[*own, f"{name}/worker"], sidecar_arguments=flags)
            asyncio.run(measure(folder, cluster.addresses("m1").app))


if __name__ == "__main__":
    if sys.argv[1:]:
        serve(Path(sys.argv.pop(1)))
    else:
        main()
