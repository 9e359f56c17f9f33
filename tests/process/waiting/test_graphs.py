"""Calls that wait leave room for their callees: every graph without a cycle of turns finishes.

These tests need real sidecars, because the sandbox has no windows.
"""

import pytest

from tests.process.waiting.clusters import TIMEOUT_S, hosted_cluster, python_cluster, run_graph
from tests.process.waiting.graphs import (
    ALL_PARTITIONS,
    CALLERS_KEY,
    KEYS_PER_PARTITION,
    Gather,
    Graph,
    chain,
    generate,
)
from tests.support.seeds import chosen_seeds

pytestmark = [pytest.mark.process, pytest.mark.timeout(600)]

FEW_CALLS, MANY_CALLS = 3_000, 15_000
FEW_SEEDS = chosen_seeds(3, new=3)
MANY_SEEDS = chosen_seeds(20, new=20, first=100)


def callers(width, keys, partition=0, kind="Left"):
    return Gather("run", width, keys, partition, kind, pause_ms=300)


def own_read():
    return Gather("read", keys=CALLERS_KEY)


# Each of them fills one budget with calls that wait.
SMALL = {
    "a key": Graph(chain(Gather("run", partition=1), callers(300, 1), own_read())),
    "a partition": Graph(chain(callers(700, KEYS_PER_PARTITION), own_read())),
    "a key with subscriptions": Graph(chain(callers(200, 1), own_read()), Gather("watch", 128)),
}
LARGE = {
    "the widest gather": Graph(chain(Gather("run"), callers(2_000, 1), own_read())),
    "an entity at every depth": Graph(
        chain(*(callers(1_000 if n == 0 else 1, 1) for n in range(6)), own_read())
    ),
    "the credits of a worker": Graph(
        chain(
            callers(4_000, 1, ALL_PARTITIONS),
            *(callers(1, CALLERS_KEY) for _ in range(5)),
            own_read(),
        ),
        Gather("watch", 2_000, 1, ALL_PARTITIONS),
    ),
}


@pytest.fixture(scope="module")
def one_member(tmp_path_factory):
    with python_cluster(tmp_path_factory.mktemp("one")) as address:
        yield address


@pytest.fixture(scope="module")
def two_members(tmp_path_factory):
    with python_cluster(tmp_path_factory.mktemp("two"), members=2) as address:
        yield address


@pytest.fixture(scope="module")
def hosted(tmp_path_factory):
    with hosted_cluster(tmp_path_factory.mktemp("hosted")) as address:
        yield address


@pytest.fixture
def cluster(request):
    return request.getfixturevalue(request.param)


HOSTED = pytest.param("hosted", marks=pytest.mark.external)


async def check(address, graph, timeout_s=TIMEOUT_S):
    assert await run_graph(address, graph, timeout_s) == graph.calls.calls(), graph


@pytest.mark.parametrize("budget", SMALL)
@pytest.mark.parametrize("cluster", ["one_member", HOSTED], indirect=True)
async def test_callers_that_fill_a_window_finish(cluster, budget):
    await check(cluster, SMALL[budget])


@pytest.mark.seeded
@pytest.mark.parametrize("seed", FEW_SEEDS)
@pytest.mark.parametrize("cluster", ["one_member", HOSTED], indirect=True)
async def test_a_generated_graph_finishes(cluster, seed):
    await check(cluster, generate(seed, FEW_CALLS))


@pytest.mark.long
@pytest.mark.seeded
@pytest.mark.parametrize("seed", MANY_SEEDS)
@pytest.mark.parametrize("cluster", ["one_member", "two_members", HOSTED], indirect=True)
async def test_a_large_generated_graph_finishes(cluster, seed):
    await check(cluster, generate(seed, MANY_CALLS))


@pytest.mark.long
@pytest.mark.alone
@pytest.mark.parametrize("budget", LARGE)
@pytest.mark.parametrize("cluster", ["one_member", HOSTED], indirect=True)
async def test_the_largest_graphs_finish(cluster, budget):
    await check(cluster, LARGE[budget], timeout_s=300)  # up to 32,000 calls
