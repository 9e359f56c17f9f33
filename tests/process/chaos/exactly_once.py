"""Check that store writes are applied exactly once when every first reply is lost.

In each round, the reply direction is cut and every writer writes once. When the store's revision
shows that all writes were applied, the connections are reset, in some rounds the leader is killed,
and the cut is healed, so the SDK resends them all. Every reply must then be the original one, and
the revision must not have moved: a write applied twice would consume a second revision.

Half of the writers use compare-and-set with their last revision, so a wrong reply also breaks the
next round. Snapshots, which contain the sessions, are forced often.
"""

import asyncio
import os
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

import parti
from parti._transport.calls import open_channel, stream_address_call
from parti.kv import Kv
from parti_cli.dev.cluster import Part
from tests.process.chaos.harness import ChaosHarness, chaos_cluster
from tests.process.chaos.network import HOST, VIA, Network
from tests.process.chaos.ways import Condition

MEMBERS: Final = 3
WRITERS_MAX: Final = 1_000  # per client: a session's limit on unacknowledged writes
ROUND_S_MAX: Final = 60.0
TIMEOUT_S: Final = 120.0
KILL_EVERY_ROUNDS: Final = 4
POLL_S: Final = 0.01
CALL_S: Final = 10.0
SNAPSHOT_OFTEN: Final = ("--snapshot-every-entries", "64")
_CLIENT: Final = "client"


@dataclass(slots=True)
class Writer:
    """Writes to a key of its own, once in each round."""

    kv: Kv
    key: str
    counts: bool  # use compare-and-set instead of put
    revision: int = 0
    written: int = 0

    async def write(self) -> None:
        """Write the next number and assert that the reply reports an applied write."""
        value = str(self.written + 1)
        if self.counts:
            result = await self.kv.cas(self.key, value, expect=self.revision, timeout=TIMEOUT_S)
            assert result.ok, f"{self.key}: refused at {result.revision}, not {self.revision}"
            revision = result.revision
        else:
            revision = await self.kv.put(self.key, value, timeout=TIMEOUT_S)
        assert revision > self.revision, f"{self.key}: revision {revision} after {self.revision}"
        self.revision = revision
        self.written += 1


@dataclass(slots=True)
class Figures:
    """The counts of one run."""

    writes: int = 0
    rounds: int = 0
    leaders_killed: int = 0
    seconds: float = 0.0
    connections_reset: int = 0


@dataclass(slots=True)
class Trial:
    """A cluster, writers whose replies can be lost, and direct clients that read the store."""

    harness: ChaosHarness
    network: Network
    watchers: dict[str, parti.Client]
    writers: list[Writer]
    figures: Figures = field(default_factory=Figures)
    _relayed: set[int] = field(default_factory=set)  # ports

    async def relay(self, member: str) -> None:
        """Relay the app port and the stream port of a member that has just started.

        The stream port changes at every start.
        """
        app = self.harness.cluster.addresses(member).app
        ports = {int(app.rpartition(":")[2]), await _stream_port(app)} - self._relayed
        self._relayed |= ports
        await self.network.add(member, ports)

    async def begin(self) -> None:
        """Let every writer write once without faults, so that the clients open their sessions."""
        await asyncio.gather(*(writer.write() for writer in self.writers))

    async def round(self, *, kill: bool) -> None:
        """Let every writer write once, lose the replies, and check the retries."""
        expected = await self.revision() + len(self.writers)
        answers = [(member, _CLIENT) for member in self.watchers]
        self.network.change(answers, Condition(cut=True))
        async with asyncio.timeout(ROUND_S_MAX), asyncio.TaskGroup() as group:
            writing = [group.create_task(writer.write()) for writer in self.writers]
            await self._wait_applied(expected)
            assert not any(task.done() for task in writing), "an answer came through"
            self._reset()
            if kill:
                await self._kill_leader()
            self.network.heal()
        assert await self.revision() == expected, f"{await self.revision()}, not {expected}"
        self.figures.rounds += 1
        self.figures.writes += len(self.writers)

    async def check(self) -> None:
        """Assert that the store holds each writer's last acknowledged value and revision."""
        kv = next(iter(self.watchers.values())).kv
        for writer in self.writers:
            entry = await kv.get(writer.key)
            assert entry is not None, f"{writer.key} is absent"
            found = (int(entry.value), entry.revision)
            assert found == (writer.written, writer.revision), f"{writer}: {entry}"

    async def revision(self) -> int:
        """Return the store's revision, from the first member that answers."""
        asked = [client.kv.page(limit=1, timeout=TIMEOUT_S) for client in self.watchers.values()]
        tasks = [asyncio.ensure_future(each) for each in asked]
        done, late = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        for task in late:
            task.cancel()
        return max(task.result().revision for task in done)

    async def _wait_applied(self, expected: int) -> None:
        reached = await self.revision()
        while reached < expected:
            await asyncio.sleep(POLL_S)
            reached = await self.revision()
        assert reached == expected, f"revision {reached}, not {expected}"

    def _reset(self) -> None:
        for member in self.watchers:
            for relay in self.network.between(_CLIENT, member):
                relay.reset()
                self.figures.connections_reset += 1

    async def _kill_leader(self) -> None:
        leader = await self.harness.leader(self.harness.cluster.running()[0])
        if leader:
            await self.harness.kill(leader, part=Part.SIDECAR)
            await asyncio.to_thread(self.harness.cluster.start_ended)
            await self.relay(leader)
            self.figures.leaders_killed += 1


async def _stream_port(app: str) -> int:
    async with open_channel(app) as channel:
        reply = await stream_address_call(channel, CALL_S)
    port: int = reply.port
    return port


@asynccontextmanager
async def _trial(folder: Path, writers: int) -> AsyncIterator[Trial]:
    async with (
        chaos_cluster(folder, MEMBERS, partitions=8, arguments=SNAPSHOT_OFTEN) as harness,
        AsyncExitStack() as stack,
    ):
        network = Network(lambda: {os.getpid(): _CLIENT})
        stack.push_async_callback(network.close)
        trial = Trial(harness, network, {}, [])
        for member in harness.cluster.running():
            app = harness.cluster.addresses(member).app
            await trial.relay(member)
            trial.watchers[member] = await stack.enter_async_context(parti.Client(app))
            client = await stack.enter_async_context(parti.Client(app.replace(HOST, VIA)))
            trial.writers += [
                Writer(client.kv, f"{member}/{number}", counts=number % 2 == 0)
                for number in range(writers)
            ]
        yield trial


async def exactly_once(folder: Path, writes: int) -> Figures:
    """Run rounds until at least `writes` writes are checked."""
    writers = min(WRITERS_MAX, max(1, writes // (MEMBERS * KILL_EVERY_ROUNDS)))
    async with _trial(folder, writers) as trial:
        begun = asyncio.get_running_loop().time()
        await trial.begin()
        while trial.figures.writes < writes:
            following = trial.figures.rounds + 1
            await trial.round(kill=following % KILL_EVERY_ROUNDS == 0)
        await trial.check()
        trial.figures.seconds = asyncio.get_running_loop().time() - begun
        return trial.figures
