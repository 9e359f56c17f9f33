"""gRPC calls under load, through graceful changes and through faults.

Every key has a loop of unary calls and an endless stream. The servers' journal shows what ran.
"""

import asyncio
import itertools
import json
import os
import signal
from collections import Counter
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import grpc
import grpc.aio
import pytest

from parti_cli.dev.gateway import gateway_flags
from parti_cli.dev.settings import sidecar_flags
from parti_shard.keys import partition_of
from tests.process.chaos.harness import ChaosHarness
from tests.process.chaos.network import Network
from tests.process.chaos.ways import Condition
from tests.process.gateway.harness import server_command
from tests.process.harness import WAIT_S
from tests.process.insisting import insist, shorten_cooldown
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.long, pytest.mark.alone, pytest.mark.timeout(900)]

PARTITIONS = 8
# One key for each partition after the split, so that every member gets calls.
KEYS = list({partition_of(b"k%d" % n, 2 * PARTITIONS): f"k{n}" for n in range(1_000)}.values())
SETTINGS = (
    "gateway_protocol=grpc",
    "gateway_wait_ms=60s",
    "gateway_finish_ms=2s",
    "lease_ttl_ms=8s",
)
LINK_PORT_OFFSET = 4  # from the peer port


class NetworkWithLinks(Network):
    async def add(self, member, ports):
        await super().add(member, [port + more for port in ports for more in (0, LINK_PORT_OFFSET)])


class Harness(ChaosHarness):
    """The links between gateways also pass the relay network."""

    def __init__(self, folder):
        super().__init__(folder)
        self.network = NetworkWithLinks(self._processes)
        self._worker_command = server_command("grpc_server", str(self.notes))

    def _processes(self):
        sidecars = super()._processes()
        return sidecars | {child: name for pid, name in sidecars.items() for child in children(pid)}


def children(pid):
    tasks = Path(f"/proc/{pid}/task").glob("*/children")
    with suppress(OSError):  # the process has ended
        return [int(each) for task in tasks for each in task.read_text().split()]
    return []


def journal_of(harness):
    *lines, _unfinished = (harness.notes / "journal").read_text().split("\n")
    return [json.loads(line) for line in lines]


class Load:
    """`outcomes` has "OK", or the status and `parti-executed`, for the id of each unary call."""

    def __init__(self, harness, channel):
        self.outcomes = {}
        self.answered = Counter()
        self._harness = harness
        self._ids = itertools.count()
        self._add = channel.unary_unary("/shop.Carts/Add")
        self._watch = channel.unary_stream("/shop.Carts/Watch")
        self._stopping = False
        self._loops = [asyncio.create_task(self._call(key)) for key in KEYS]
        self._streams = [asyncio.create_task(self._stream(key)) for key in KEYS]

    async def _call(self, key):
        options = {"metadata": [("x-tenant", key)], "timeout": 3 * WAIT_S, "wait_for_ready": True}
        while not self._stopping:
            name = str(next(self._ids))
            try:
                await self._add(name.encode(), **options)
                self.outcomes[name] = "OK"
                self.answered[key] += 1
            except grpc.aio.AioRpcError as error:
                executed = (error.trailing_metadata() or {}).get("parti-executed")
                self.outcomes[name] = error.code().name, executed
            await asyncio.sleep(0.05)

    async def _stream(self, key):
        while True:
            with suppress(grpc.aio.AioRpcError):
                async for _ in self._watch(b"", metadata=[("x-tenant", key)], wait_for_ready=True):
                    pass
            await asyncio.sleep(0.1)

    async def every_key_is_served(self):
        before = self.answered.copy()

        def served():
            return all(self.answered[key] >= before[key] + 3 for key in KEYS)

        await eventually(served, "every key is served", 3 * WAIT_S)

    async def stop(self):
        self._stopping = True
        for task in self._streams:
            task.cancel()
        await asyncio.wait([*self._loops, *self._streams])

    def failures(self):
        """Check the journal against the outcomes, and return the failures by kind."""
        journal = journal_of(self._harness)
        runs = Counter(line["what"] for line in journal)
        assert [name for name, count in runs.items() if count > 1] == []
        assert [n for n, each in self.outcomes.items() if each[1] == "no" and runs[n]] == []
        assert [n for n, each in self.outcomes.items() if each == "OK" and not runs[n]] == []
        for key in KEYS:
            owners = [(e["partition"], e["epoch"], e["member"]) for e in journal if e["key"] == key]
            changes = [owner for owner, _ in itertools.groupby(owners)]
            assert len(changes) == len(set(changes)), f"{key} ran under a superseded epoch"
            for before, after in itertools.pairwise(changes):
                assert before[0] != after[0] or before[1] < after[1], (key, changes)
        failures = Counter(each for each in self.outcomes.values() if each != "OK")
        print(f"{len(self.outcomes)} calls, failed: {dict(failures)}")  # noqa: T201
        return failures


@asynccontextmanager
async def loaded(folder):
    """Yield three members and the load, which is spread over their gateways."""
    harness = Harness(folder)
    flags = gateway_flags(["/shop.Carts,header=x-tenant"]) + sidecar_flags(SETTINGS)

    async def all_vote():
        return all(each.role == "voter" for each in await harness.member_list("m1"))

    try:
        await harness.open(3, flags, PARTITIONS)
        await eventually(all_vote, "one member may be lost")
        await shorten_cooldown(harness, "m1")
        target = "ipv4:" + ",".join(each.addresses.gateway for each in harness.cluster.members())
        options = [("grpc.enable_http_proxy", 0), ("grpc.lb_policy_name", "round_robin")]
        options += [("grpc.max_reconnect_backoff_ms", 1_000)]
        async with grpc.aio.insecure_channel(target, options) as channel:
            load = Load(harness, channel)
            try:
                await load.every_key_is_served()
                yield harness, load
            finally:
                await load.stop()
    except BaseException as error:
        error.add_note(harness.logs())
        raise
    finally:
        await harness.close()


async def kill_during_calls(harness, member):
    """Kill the member while it runs calls that m1 sent, and check that their outcome is unknown."""

    def held():
        return [line for line in journal_of(harness) if line["what"].startswith("hold ")]

    await harness.wait_spread(3, PARTITIONS)
    address = harness.cluster.addresses("m1").gateway
    async with grpc.aio.insecure_channel(address, [("grpc.enable_http_proxy", 0)]) as channel:
        add = channel.unary_unary("/shop.Carts/Add")
        calls = {
            key: add(f"hold {key}".encode(), metadata=[("x-tenant", key)], timeout=3 * WAIT_S)
            for key in KEYS
        }
        await eventually(lambda: len(held()) == len(KEYS), "every key runs a call")
        await harness.kill(member)
        lost = [calls[line["key"]] for line in held() if line["member"] == member]
        endings = {
            ((await call.code()).name, (await call.trailing_metadata()).get("parti-executed"))
            for call in lost
        }
        assert endings == {("UNAVAILABLE", "unknown")}


async def test_no_unary_call_fails_through_scale_up_drain_roll_and_split(tmp_path):
    async with loaded(tmp_path) as (harness, load):
        cluster = harness.cluster
        added = await asyncio.to_thread(cluster.add)
        await harness.wait_spread(4, PARTITIONS)
        await load.every_key_is_served()
        await asyncio.to_thread(cluster.remove, added)
        await load.every_key_is_served()
        for member in ("m3", "m2", "m1"):
            await asyncio.to_thread(cluster.restart, member)
            await harness.wait_spread(3, PARTITIONS)
            await load.every_key_is_served()
        await insist(harness, "m1", "Split", partitions=2 * PARTITIONS, force=True)
        await harness.wait_spread(3, 2 * PARTITIONS)
        await load.every_key_is_served()
    assert not load.failures()


async def test_no_call_runs_twice_or_too_late_through_kill_freeze_and_a_network_cut(tmp_path):
    async with loaded(tmp_path) as (harness, load):
        cluster = harness.cluster

        async def loses_its_partitions(member):
            async def has_none():
                return not await harness.owned(member, "m1")

            await eventually(has_none, f"{member} owns nothing", 3 * WAIT_S)

        async def recovers():
            await harness.wait_spread(3, PARTITIONS)
            await load.every_key_is_served()

        await kill_during_calls(harness, "m3")
        await load.every_key_is_served()
        await asyncio.to_thread(cluster.start_ended)
        await recovers()

        # A frozen server may start cancelled calls when it wakes, so only parti's processes freeze.
        sidecar = cluster.member("m2").sidecar.pid
        frozen = [sidecar, *children(sidecar)]
        for pid in frozen:
            os.kill(pid, signal.SIGSTOP)
        await loses_its_partitions("m2")
        for pid in frozen:
            os.kill(pid, signal.SIGCONT)
        await recovers()

        ways = [way for other in ("m1", "m2") for way in (("m3", other), (other, "m3"))]
        harness.network.change(ways, Condition(cut=True))
        await loses_its_partitions("m3")
        harness.network.heal()
        await recovers()
    assert {status for status, _ in load.failures()} <= {"UNAVAILABLE"}
