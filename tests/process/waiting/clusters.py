"""Real clusters that serve the entities of `nodes.py`, and the run of a graph on one."""

import asyncio
import json
import shutil
from collections.abc import Iterator
from contextlib import AsyncExitStack, aclosing, contextmanager
from pathlib import Path
from typing import Final

import parti
from parti_cli.dev.cluster import DevCluster
from parti_cli.dev.settings import sidecar_flags
from tests.process.ports import claimed_base_port
from tests.process.waiting.graphs import KEYS, PARTITIONS, Graph
from tests.process.waiting.nodes import KINDS, gathered
from tests.released.programs import TODAY, Programs
from tests.support.sdks import typescript_sdk

TIMEOUT_S: Final = 120.0  # a graph takes seconds, unless its calls wait for each other
# A busy machine must not end a lease or detach a worker.
_PATIENT: Final = ("lease_ttl_ms=20s", "worker_silence_ms=60s")


@contextmanager
def python_cluster(folder: Path, members: int = 1, programs: Programs = TODAY) -> Iterator[str]:
    """Yield the address of a cluster with Python workers."""
    command = programs.with_sdk("tests.process.waiting.nodes", f"sqlite:///{folder}/entities.db")
    with _cluster(folder, members, programs, worker=command) as address:
        yield address


@contextmanager
def hosted_cluster(folder: Path) -> Iterator[str]:
    """Yield the address of a member whose entities are in TypeScript, behind the entity host."""
    (folder / "node_modules").mkdir()
    (folder / "node_modules/parti").symlink_to(typescript_sdk())
    (keys := folder / "keys.json").write_text(json.dumps(KEYS))
    command = ["node", shutil.copy(Path(__file__).with_name("nodes.mjs"), folder), str(keys)]
    with _cluster(folder, 1, TODAY, worker=command, entity_store="sqlite") as address:
        yield address


@contextmanager
def _cluster(folder: Path, members: int, programs: Programs, **options) -> Iterator[str]:
    cluster = DevCluster(folder / "cluster", sidecar_command=programs.sidecar)
    with claimed_base_port() as port, cluster:
        options |= {"base_port": port, "sidecar_arguments": sidecar_flags(_PATIENT)}
        cluster.up(members, partitions=PARTITIONS, timeout_s=TIMEOUT_S, **options)
        yield cluster.addresses("m1").app


async def run_graph(address: str, graph: Graph, timeout_s: float = TIMEOUT_S) -> int:
    """Open a graph's subscriptions, make its calls, and return how many were answered."""
    async with parti.Client(address) as client, AsyncExitStack() as stack:
        watches = graph.subscriptions
        opened = []
        for number in range(watches.width):
            entity = client.entity(KINDS[watches.kind], watches.key(number, ""), timeout=TIMEOUT_S)
            opened.append(await stack.enter_async_context(aclosing(entity.watch())))
        await asyncio.gather(*map(anext, opened))
        return await gathered(client.entity, graph.calls, 0, KEYS[0][0], timeout_s)
