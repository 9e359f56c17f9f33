"""A local cluster of examples/docs under the load of `editors.mjs`, and what its servers logged."""

import asyncio
import json
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from datetime import UTC, datetime
from itertools import combinations
from pathlib import Path

from parti_cli.dev.gateway import gateway_flags
from tests.process.chaos.harness import ChaosHarness
from tests.process.chaos.ways import Condition
from tests.process.harness import Harness
from tests.programs import program
from tests.support.waiting import eventually

DOCUMENTS = 24
PARTITIONS = 16
FLAGS = gateway_flags(["/docs/{key}", "/edit,local"])
LINK_PORT_OFFSET = 4  # from the peer port
NEVER = datetime.max.replace(tzinfo=UTC)


def server_command() -> list[str]:
    return ["node", str(program("example-docs") / "server.mjs")]


class DocsHarness(Harness):
    @property
    def worker_command(self) -> list[str]:
        return server_command()

    def urls(self) -> list[str]:
        cluster = self.cluster
        return [f"http://{cluster.addresses(name).gateway}" for name in cluster.running()]

    def server_logs(self) -> dict[str, Path]:
        return {
            name: self.cluster.files.log(name, "worker") for name in self.cluster.files.logged()
        }


class CuttableDocsHarness(DocsHarness, ChaosHarness):
    """Raft and the gateways' links go through the relay network."""

    async def open(self, members, arguments, partitions) -> None:
        add = self.network.add
        self.network.add = lambda name, ports: add(name, [*ports, ports[0] + LINK_PORT_OFFSET])
        await super().open(members, arguments, partitions)

    def cut_off(self, member: str) -> None:
        others = set(self.cluster.running()) - {member}
        pairs = [pair for other in others for pair in ((member, other), (other, member))]
        self.network.change(pairs, Condition(cut=True))

    def _processes(self) -> dict[int, str]:
        sidecars = super()._processes()
        children = {
            int(child): name
            for pid, name in sidecars.items()
            for listing in Path(f"/proc/{pid}/task").glob("*/children")
            for child in listing.read_text().split()
        }
        return sidecars | children


@asynccontextmanager
async def docs_cluster(folder: Path, members: int, *flags: str, kind=DocsHarness):
    harness = kind(folder)
    try:
        await harness.open(members, [*FLAGS, *flags], PARTITIONS)
        yield harness
    except BaseException as error:
        error.add_note(harness.logs())
        raise
    finally:
        await harness.close()


class Editors:
    """The running `editors.mjs`."""

    def __init__(self, process: asyncio.subprocess.Process, urls: Callable[[], Sequence[str]]):
        self._process = process
        self._urls = urls

    async def confirmed_everywhere(self) -> int:
        """Pass on the current URLs; return the fewest confirmed edits of any document."""
        self._process.stdin.write(json.dumps(self._urls()).encode() + b"\n")
        return int(await self._process.stdout.readline())

    async def wait_progress(self, edits: int = 12) -> None:
        """Wait until every document has that many confirmed edits more than the slowest has now."""
        goal = await self.confirmed_everywhere() + edits

        async def reached() -> bool:
            await asyncio.sleep(0.2)
            return await self.confirmed_everywhere() >= goal

        await eventually(reached, f"each document has {goal} edits", 120)

    async def finish(self) -> dict:
        """Stop the load; return the numbers of confirmed and lost edits, and the close codes."""
        self._process.stdin.close()
        async with asyncio.timeout(200):
            return json.loads(await self._process.stdout.readline())


@asynccontextmanager
async def editing(urls: Callable[[], Sequence[str]]) -> AsyncIterator[Editors]:
    script, pipe = program("example-docs") / "editors.mjs", asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec(
        "node", script, str(DOCUMENTS), stdin=pipe, stdout=pipe
    )
    try:
        editors = Editors(process, urls)
        await editors.wait_progress()
        yield editors
    finally:
        if process.returncode is None:
            process.kill()
        await process.wait()


def open_twice(logs: dict[str, Path], until: str = "closed", killed=None) -> set[str]:
    """Return the documents that two servers had at once, each from "opened" to the event `until`.

    `killed` has the time at which a server was killed.
    """
    spans = defaultdict(list)
    for server, log in logs.items():
        opened = {}
        for words in (line.split() for line in log.read_text().splitlines()):
            if words[1:2] == ["opened"]:
                opened[words[2]] = datetime.fromisoformat(words[0])
            elif words[1:2] == [until] and words[2] in opened:
                spans[words[2]].append((opened.pop(words[2]), datetime.fromisoformat(words[0])))
        for name, begin in opened.items():
            spans[name].append((begin, (killed or {}).get(server, NEVER)))
    assert len(spans) == DOCUMENTS
    return {
        name
        for name, found in spans.items()
        if any(a[0] < b[1] and b[0] < a[1] for a, b in combinations(found, 2))
    }
