"""examples/embeddings beside the same model without parti: `python -m tests.bench.embeddings`.

Both sides use the example's model, batcher and index, and run alternately on the same cores. With
parti, the caller, the sidecar and the worker share those cores. The model has a thread per core.
"""

import asyncio
import itertools
import os
import statistics
import sys
import tempfile
import time
from contextlib import suppress
from typing import Final

import click
import uvloop

import parti
from examples.embeddings.batcher import Batcher
from examples.embeddings.demo import DOCUMENTS
from examples.embeddings.library import Document, Index, Library
from tests.bench.overload.kinds.python import called_from_python
from tests.overload.computing import SHARE_MIN, answered_share, offered
from tests.overload.judge import summary
from tests.released.programs import TODAY
from tests.support.embedding_model import model_environment

CALLERS: Final = 32
RATIO_MIN: Final = 0.8
TEXTS: Final = [text for texts in DOCUMENTS.values() for text in texts]
TENANTS: Final = [f"t{number}" for number in range(CALLERS)]


async def rate_per_s(search, seconds: float) -> float:
    """Return the rate of answers while each tenant has one search open."""
    texts, began_s = itertools.cycle(TEXTS), time.monotonic()

    async def keep_searching(tenant):
        count = 0
        while time.monotonic() < began_s + seconds:
            text = next(texts)
            with suppress(parti.HandlerFailed):  # a rejected call is not counted
                assert (await search(tenant, text))[0].text == text
                count += 1
        return count

    return sum(await asyncio.gather(*map(keep_searching, TENANTS))) / (time.monotonic() - began_s)


def search_without_parti():
    from examples.embeddings.model import Model  # noqa: PLC0415 - `main` provides its libraries

    model, index = Model(), Index()
    vectors = (vector.tobytes() for vector in model.embed(TEXTS))
    index.extend([*map(Document, TEXTS, vectors)])
    batcher = Batcher(model.embed)

    async def search(_tenant, text):
        return index.nearest(await batcher.submit(text), 3)

    return search


async def compare(rounds: int, seconds: float, folder: str) -> bool:
    """Print the rates and the share answered under overload; return whether both are met."""
    tenants, texts = itertools.cycle(TENANTS), itertools.cycle(TEXTS)

    def make(client, call):
        return client.entity(Library, next(tenants), timeout=call.timeout_s).search(next(texts))

    def with_parti(tenant, text):
        return client.entity(Library, tenant).search(text)

    alone = search_without_parti()
    worker = ["env", f"STORE=sqlite:///{folder}/embeddings.db", sys.executable]
    worker += ["-m", "examples.embeddings.library"]
    async with (
        called_from_python(make, 1, TODAY, worker=worker) as service,
        parti.Client(service.cluster.addresses("m1").app) as client,
    ):
        for tenant, text in itertools.product(TENANTS, TEXTS):
            await client.entity(Library, tenant).add(text)
        pairs = [
            (await rate_per_s(alone, seconds), await rate_per_s(with_parti, seconds))
            for _ in range(rounds)
        ]
        direct, capacity = map(statistics.median, zip(*pairs, strict=True))
        ratios = sorted(ours / theirs for theirs, ours in pairs)
        ratio = statistics.median(ratios)
        print(f"  searches a second: {capacity:.0f} with parti, {direct:.0f} without")
        print(f"  ratio: {ratio:.2f} (rounds from {ratios[0]:.2f} to {ratios[-1]:.2f})")
        calls = offered(0, 2, capacity)
        await service.play(calls)
    share = answered_share(calls, 2, capacity)
    print(f"  at twice the capacity, answered within 1 s: {share:.0%} of it {summary(calls)}")
    return ratio >= RATIO_MIN and share >= SHARE_MIN


@click.command()
@click.option("--cores", multiple=True, default=(1, 2), help="How many cores each side may use.")
@click.option("--rounds", default=7)
@click.option("--seconds", default=1.5, help="Of each side in a round.")
def main(cores, rounds, seconds) -> None:
    """Exit with 1 below 0.8 of the rate without parti, or 70 % of the capacity under overload."""
    os.environ.update(model_environment())
    sys.path.append(os.environ["PYTHONPATH"])
    available, are_met = sorted(os.sched_getaffinity(0)), []
    for count in cores:
        os.sched_setaffinity(0, chosen := available[:count])
        os.environ["MODEL_THREADS"] = str(len(chosen))
        print(f"{CALLERS} callers, cores: {len(chosen)}", flush=True)
        with tempfile.TemporaryDirectory(prefix="parti-bench-") as folder:
            are_met.append(uvloop.run(compare(rounds, seconds, folder)))
    raise SystemExit(not all(are_met))


if __name__ == "__main__":
    main()
