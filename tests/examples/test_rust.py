"""examples/rust keeps its counters through moves and kills, and its page tells the truth."""

import asyncio
import itertools
import os
import sqlite3
from collections import Counter
from contextlib import AsyncExitStack, closing, suppress

import grpc.aio
import pytest

import parti
from parti._values import boottime_ms
from parti_cli.dev.cluster import DevCluster, Part
from parti_cli.dev.settings import sidecar_flags
from parti_proto import app_pb2 as pb
from parti_proto import app_pb2_grpc, errors_pb2
from parti_shard.keys import partition_of
from tests.kube.scenarios.console import commands, difference
from tests.manual.pages import ROOT, written
from tests.manual.terminal import type_in
from tests.process.harness import WAIT_S
from tests.process.insisting import PatientHarness, insist, shorten_cooldown
from tests.programs import program
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.external, pytest.mark.timeout(900)]

PARTITIONS = 6
# One key for each partition after the split.
KEYS = list({partition_of(b"k%d" % n, 2 * PARTITIONS): f"k{n}" for n in range(1_000)}.values())


def sql(folder, statement):
    with closing(sqlite3.connect(folder / "counters.db", timeout=WAIT_S)) as db, db:
        return db.execute(statement).fetchall()


def worker_command(folder):
    return [str(program("example-rust")), str(folder / "counters.db")]


def test_the_session_of_the_page_prints_what_it_shows(tmp_path):
    build, *session = commands(written(ROOT / "examples/rust/README.md"))
    assert build.command == "cargo build --quiet --manifest-path examples/rust/Cargo.toml"
    (built := tmp_path / "examples/rust/target/debug").mkdir(parents=True)
    (built / "counters").symlink_to(program("example-rust"))
    with DevCluster(tmp_path / ".parti" / "dev"):
        for pasted in session:
            assert not difference(pasted, type_in(tmp_path, pasted.command))
    assert not list(tmp_path.glob("counters.db*"))


class Load:
    """Adds 1 to each counter in a loop, and compares each reply with the possible values."""

    def __init__(self, client):
        self.possible = {key: {0} for key in KEYS}
        self.answered, self.failures = Counter(), Counter()
        self._client, self._is_over = client, False
        self._loops = [asyncio.create_task(self._add(key)) for key in KEYS]

    async def _add(self, key):
        delays_ms = itertools.cycle([0, 20, 300])  # so that moves and kills meet running handlers
        while not self._is_over:
            before = self.possible[key]
            after = {value + 1 for value in before}
            try:
                payload = f"1 {next(delays_ms)}"
                reply = await self._client.send(key=key, payload=payload, timeout=WAIT_S)
            except parti.UnknownOutcome:
                self.failures["unknown"] += 1
                self.possible[key] = before | after
            except (parti.NotExecuted, parti.HandlerFailed) as error:
                self.failures[type(error).__name__] += 1
            else:
                assert int(reply.payload) in after, key
                self.possible[key] = {int(reply.payload)}
                self.answered[key] += 1

    async def every_key_is_served(self):
        before = self.answered.copy()

        def is_served():
            for loop in self._loops:
                if loop.done():
                    loop.result()
            return all(self.answered[key] >= before[key] + 3 for key in KEYS)

        await eventually(is_served, "every key is served", 3 * WAIT_S)

    async def stop(self):
        self._is_over = True
        await asyncio.gather(*self._loops)


class RustHarness(PatientHarness):
    @property
    def worker_command(self):
        return worker_command(self.notes)


async def change_gracefully(harness, load):
    await load.every_key_is_served()
    await asyncio.to_thread(harness.cluster.add)
    await harness.wait_spread(3, PARTITIONS)
    await load.every_key_is_served()
    await asyncio.to_thread(harness.cluster.restart, "m2")
    await harness.wait_spread(3, PARTITIONS)
    await asyncio.to_thread(harness.cluster.reload_workers, ["m3"])
    await load.every_key_is_served()
    await insist(harness, "m1", "Split", partitions=2 * PARTITIONS)
    await harness.wait_spread(3, 2 * PARTITIONS)
    await load.every_key_is_served()


async def inject_faults(harness, load):
    async def all_vote():
        return all(each.role == "voter" for each in await harness.member_list("m1"))

    async def recovers():
        await asyncio.to_thread(harness.cluster.start_ended)
        await harness.wait_spread(3, 2 * PARTITIONS)
        await load.every_key_is_served()

    await eventually(all_vote, "one member may be lost")
    for member, part in [("m2", Part.WORKER), ("m3", Part.SIDECAR), ("m2", Part.ALL)]:
        await harness.kill(member, part=part)
        await load.every_key_is_served()
        await recovers()
    harness.pause("m3", Part.SIDECAR)  # a frozen worker could hold the lock of the SQLite file
    await load.every_key_is_served()
    harness.resume("m3", Part.SIDECAR)
    await recovers()


async def test_the_counters_equal_a_model_through_moves_a_split_and_kills(tmp_path):
    harness = RustHarness(tmp_path)
    try:
        await harness.open(2, sidecar_flags(["lease_ttl_ms=8s"]), PARTITIONS)
        await shorten_cooldown(harness, "m1")
        async with parti.Client(harness.cluster.addresses("m1").app) as client:
            load = Load(client)
            try:
                await change_gracefully(harness, load)
                assert not load.failures
                await inject_faults(harness, load)
            finally:
                await load.stop()
        assert load.failures["unknown"], "no fault has met a running handler"
        saved = dict(sql(harness.notes, "SELECT CAST(name AS TEXT), value FROM counters"))
        assert [key for key in KEYS if saved[key] not in load.possible[key]] == []
    except BaseException as error:
        error.add_note(harness.logs())
        raise
    finally:
        await harness.close()


class ScriptedSidecar(app_pb2_grpc.WorkerServicer):
    """Lets a test write and read the frames of one stream."""

    def __init__(self):
        self.attached = asyncio.get_running_loop().create_future()
        self._ids = itertools.count(1)

    async def Attach(self, _frames, context):  # noqa: N802 - gRPC's name for it
        self.attached.set_result(context)
        await asyncio.Event().wait()

    async def ask(self, **parts):
        """Write a frame, if there are parts, and return the worker's next one."""
        async with asyncio.timeout(WAIT_S):
            stream = await self.attached
            if parts:
                await stream.write(pb.SidecarFrame(**parts))
            return await stream.read()

    async def begin(self, clock_ahead_ms=0, lease_ms=600_000):
        """Welcome the worker, and start epoch 5 of partition 7."""
        assert (await self.ask()).HasField("hello")
        now_ms = boottime_ms() + clock_ahead_ms
        frame = await self.ask(
            welcome=pb.Welcome(protocol_version=1, boottime_ms=now_ms),
            lease=pb.Lease(until_boottime_ms=now_ms + lease_ms),
            assign=[pb.Assign(partition=7, epoch=5)],
        )
        assert list(frame.started) == [pb.Started(partition=7, epoch=5)]

    def message(self, payload, key=b"a", timeout_ms=0):
        fields = {"key": [key], "payload": [payload], "timeout_ms": [timeout_ms]}
        return pb.Deliver(id=[next(self._ids)], partition=[7], epoch=[5], **fields)

    async def send(self, *arguments, **named):
        """Return the reply to a message, or the reason and `executed` of its error."""
        results = (await self.ask(deliver=self.message(*arguments, **named))).results
        if not results.errors:
            return results.payload[0]
        detail = results.errors[0].detail
        return errors_pb2.Reason.Name(detail.reason), errors_pb2.Executed.Name(detail.executed)


@pytest.fixture
async def sidecar(tmp_path):
    made, server, address = ScriptedSidecar(), grpc.aio.server(), f"unix:{tmp_path}/s"
    app_pb2_grpc.add_WorkerServicer_to_server(made, server)
    server.add_insecure_port(address)
    command, environment = worker_command(tmp_path), os.environ | {"PARTI_ADDRESS": address}
    async with AsyncExitStack() as stack:
        await server.start()
        stack.push_async_callback(server.stop, 0)
        worker = await asyncio.create_subprocess_exec(*command, env=environment)
        yield made
        with suppress(ProcessLookupError):
            worker.kill()
        await worker.wait()


async def test_an_epoch_behind_the_fence_neither_writes_nor_loads(sidecar, tmp_path):
    await sidecar.begin()
    assert sql(tmp_path, "SELECT * FROM fences") == [(7, 5)]
    assert await sidecar.send(b"3") == b"3"
    sql(tmp_path, "UPDATE fences SET epoch = 9")
    assert await sidecar.send(b"1") == ("REASON_HANDLER_FAILED", "EXECUTED_YES")
    assert sql(tmp_path, "SELECT value FROM counters") == [(3,)]
    await sidecar.ask(revoke=[pb.Revoke(partition=7, epoch=5)])
    [released] = (await sidecar.ask(assign=[pb.Assign(partition=7, epoch=8)])).released
    assert (released.epoch, "newer epoch" in released.error) == (8, True)


async def test_a_new_partition_waits_for_its_parent_and_raises_its_fence(sidecar, tmp_path):
    await sidecar.begin()
    child = pb.Assign(partition=15, epoch=8, ancestors=[pb.Ancestor(partition=7, epoch=6)])
    revoke = pb.Revoke(partition=7, epoch=5)
    await (await sidecar.attached).write(pb.SidecarFrame(deliver=sidecar.message(b"1 500")))
    frame = await sidecar.ask(assign=[child], revoke=[revoke])
    assert (frame.results.payload, len(frame.released), len(frame.started)) == ([b"1"], 1, 0)
    assert list((await sidecar.ask()).started) == [pb.Started(partition=15, epoch=8)]
    assert sql(tmp_path, "SELECT * FROM fences") == [(7, 6), (15, 8)]


@pytest.mark.parametrize(
    ("lease_ms", "outcome"), [(600_000, b"1"), (0, ("REASON_DEADLINE_EXCEEDED", "EXECUTED_NO"))]
)
@pytest.mark.parametrize("clock_ahead_ms", [0, 10**9])
async def test_a_message_runs_only_under_a_lease(sidecar, clock_ahead_ms, lease_ms, outcome):
    await sidecar.begin(clock_ahead_ms, lease_ms)
    assert await sidecar.send(b"1", timeout_ms=0 if lease_ms else 200) == outcome


async def test_a_wrong_message_changes_nothing(sidecar):
    await sidecar.begin()
    invalid = "REASON_INVALID_ARGUMENT", "EXECUTED_NO"
    for payload in (b"one", b"1.5", b"1 -1", b"1 1 1", b"\xff"):
        assert await sidecar.send(payload) == invalid, payload
    assert await sidecar.send(b"1", key=b"") == invalid
    assert await sidecar.send(b" 2\n") == b"2"
    assert await sidecar.send(b"%d" % (2**63 - 1)) == ("REASON_HANDLER_FAILED", "EXECUTED_YES")
    assert await sidecar.send(b"") == b"3"
