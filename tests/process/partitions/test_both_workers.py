"""The same scenarios for the Python worker and for the Go worker, which has the race detector."""

import asyncio
import json
import os
import subprocess
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

import parti
from parti_cli.dev.cluster import Part
from parti_cli.dev.processes import is_running
from tests.process.harness import WAIT_S, running_cluster
from tests.process.history import Outcome, Sent
from tests.process.load import PARTITIONS, Load, settled
from tests.process.membership.crash_helpers import LOST_REASONS, send_to_all, wait_for_voters
from tests.process.partitions.worker_helpers import begun
from tests.process.recorder import boottime_ns, read_executions
from tests.process.splitting import cli
from tests.released.programs import LAST_RELEASE, TODAY, released
from tests.sdks.suites import output
from tests.support.layout import ROOT
from tests.support.sdks import GO_WORKER, go_worker_app, released_go_worker_app
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.external, pytest.mark.timeout(900)]

TWIN = ROOT / "tests" / "process" / "worker_go"
LEASE_MS = 2_000
PATIENT = ("--lease-ttl-ms=20000", "--move-patience-ms=100")
PER_S = 100


@pytest.fixture(
    params=["python", "go", pytest.param("go-grpc", marks=[pytest.mark.long, pytest.mark.alone])]
)
def worker(request):
    """The command of the Go worker, or none for the harness's own."""
    return [] if request.param == "python" else go_twin(grpc_only=request.param == "go-grpc")


def go_twin(*, grpc_only):
    return ["/usr/bin/env", f"PARTI_GRPC_ONLY={grpc_only}", *go_worker_app(TWIN, "-race")]


def has_unix_socket(pid):
    """Return whether a process has opened a Unix socket, as the frame stream needs."""
    lines = Path(f"/proc/{pid}/net/unix").read_text().splitlines()[1:]
    opened = {fd.resolve().name for fd in Path(f"/proc/{pid}/fd").iterdir() if int(fd.name) > 2}
    return any(f"socket:[{line.split()[6]}]" in opened for line in lines)


@asynccontextmanager
async def cluster_of(worker, folder, members, *arguments, programs=TODAY):
    async with running_cluster(
        folder, members, arguments=arguments, worker=worker, programs=programs
    ) as harness:
        yield harness
        assert not [log for log in folder.glob("**/*worker.log") if "DATA RACE" in log.read_text()]


@asynccontextmanager
async def load_of(worker, harness, member):
    """Send from Python and, beside Go workers, also from Go; yield a list for Go's outcomes."""
    sent = []
    async with Load([sender := await harness.sender(member)], per_s=PER_S):
        await settled(sender, 10)
        if not worker:
            yield sent
            return
        environment = os.environ | {"PARTI_ADDRESS": harness.cluster.addresses(member).app}
        with (path := harness.notes / "go.sent").open("w") as printed:
            process = await asyncio.create_subprocess_exec(
                *worker, "send", stdin=subprocess.PIPE, stdout=printed, env=environment
            )
        try:
            await eventually(path.read_text, "the Go sender has an outcome")
            yield sent
        finally:
            process.stdin.close()
            await asyncio.wait_for(process.wait(), 2 * WAIT_S)
        assert process.returncode == 0
        lines = map(json.loads, path.read_text().splitlines())
        sent += [Sent(**fields | {"outcome": Outcome(fields["outcome"])}) for fields in lines]


async def queued_behind(harness, sender, partition, order):
    """Send a slow message and five more in one frame, and wait until the first one runs."""
    before = len(read_executions(harness.notes))
    orders = [order, *["echo"] * 5]
    sending = asyncio.gather(*(sender.send(partition=partition, order=each) for each in orders))
    await eventually(lambda: len(read_executions(harness.notes)) > before, "the first one runs")
    return sending


async def check_queued_messages_move_on(worker, folder):
    async with cluster_of(worker, folder, 2, *PATIENT) as harness:
        sender, [partition, *_] = await harness.sender("m1"), await harness.owned("m2", "m1")
        sending = await queued_behind(harness, sender, partition, "sleep 3000")
        await harness.move(partition, "m1", asked="m1")
        running, *queued = await sending
        assert {each.outcome for each in (running, *queued)} == {Outcome.ACKNOWLEDGED}
        assert {each.epoch for each in queued} == {running.epoch + 1}
        harness.judge()


async def test_a_move_waits_for_the_running_message_and_takes_the_queued_ones(worker, tmp_path):
    await check_queued_messages_move_on(worker, tmp_path)


async def test_no_message_fails_through_an_add_a_split_and_drains(worker, tmp_path):
    async with cluster_of(worker, tmp_path, 2, *PATIENT) as harness:
        async with load_of(worker, harness, "m1") as sent:
            await asyncio.to_thread(harness.cluster.add)
            await harness.wait_spread(3)
            answer = await cli(harness, "m1", "split", str(2 * PARTITIONS), "--force", "--yes")
            assert not answer.returncode, answer.stderr
            await asyncio.to_thread(harness.cluster.reload_workers)
            await asyncio.to_thread(harness.cluster.stop_gracefully, "m3")
            await harness.wait_spread(2, 2 * PARTITIONS)
            await send_to_all(harness, "m2")
        verdict = harness.judge(sent)
        assert set(verdict.outcomes) == {Outcome.ACKNOWLEDGED}, f"\n{verdict}"


async def check_nothing_starts_without_a_lease(worker, folder):
    async with cluster_of(worker, folder, 3, f"--lease-ttl-ms={LEASE_MS}") as harness:
        await wait_for_voters(harness, "m1", 3)
        # First its own sidecar is frozen. Then that one runs, but has lost the quorum.
        for frozen in (["m2"], ["m1", "m3"]):
            await harness.wait_spread(3)
            sender, [partition, *_] = await harness.sender("m2"), await harness.owned("m2", "m2")
            sending = await queued_behind(harness, sender, partition, f"sleep {LEASE_MS + 1000}")
            for member in frozen:
                harness.pause(member, Part.SIDECAR)
            lapsed_ns = boottime_ns() + LEASE_MS * 1_000_000
            await eventually(
                lambda: all(each.exit_ns for each in read_executions(harness.notes)), "it ends"
            )
            if frozen == ["m2"]:
                await harness.wait_spread(2)
                await send_to_all(harness, "m1")
            resumed_ns = boottime_ns()
            for member in frozen:
                harness.resume(member, Part.SIDECAR)
            await sending
            started = [each for each in read_executions(harness.notes) if each.member == "m2"]
            assert not [each for each in started if lapsed_ns < each.enter_ns < resumed_ns]
        await send_to_all(harness, "m2")
        harness.judge()


async def test_no_message_starts_without_a_lease(worker, tmp_path):
    await check_nothing_starts_without_a_lease(worker, tmp_path)


async def test_kills_and_a_second_worker_lose_only_messages_in_flight(worker, tmp_path):
    async with cluster_of(worker, tmp_path, 3, f"--lease-ttl-ms={LEASE_MS}") as harness:
        await wait_for_voters(harness, "m1", 3)
        async with load_of(worker, harness, "m1") as sent:
            for part in (Part.WORKER, Part.SIDECAR):
                await harness.kill("m2", part=part)
                await asyncio.to_thread(harness.cluster.start_ended)
                await harness.wait_spread(3)
                await send_to_all(harness, "m2")
            first = harness.cluster.member("m3").worker
            second = harness.second_worker("m3")
            await eventually(lambda: not is_running(first), "the first worker exits")
            await send_to_all(harness, "m3")
        assert is_running(second)
        verdict = harness.judge(sent)
        assert set(verdict.reasons) <= LOST_REASONS, f"\n{verdict}"


async def test_a_frozen_worker_goes_on_and_a_hanging_one_is_cut_off(worker, tmp_path):
    async with cluster_of(worker, tmp_path, 2, *PATIENT, "--handover-ms=1000") as harness:
        sender, [partition, *_] = await harness.sender("m1"), await harness.owned("m2", "m1")
        sending = await queued_behind(harness, sender, partition, "sleep 1000")
        harness.pause("m2", Part.WORKER)
        late = await sender.send(partition=partition, timeout_s=0.5)
        harness.resume("m2", Part.WORKER)
        assert late.reason == "DEADLINE_EXCEEDED"
        assert {each.outcome for each in await sending} == {Outcome.ACKNOWLEDGED}
        hanging = await begun(harness, await harness.sender("m1"), partition, "hang", WAIT_S)
        await harness.move(partition, "m1", asked="m1")
        assert (await hanging).reason == "WORKER_LOST"
        await eventually(
            lambda: all(each.exit_ns for each in read_executions(harness.notes)), "it is cancelled"
        )
        await send_to_all(harness, "m2")
        harness.judge()


@pytest.mark.parametrize("grpc_only", [False, True])
async def test_go_streams_replies_and_passes_memory_through_real_sidecars(grpc_only, tmp_path):
    worker = go_twin(grpc_only=grpc_only)
    async with cluster_of(worker, tmp_path, 2, *PATIENT) as harness:
        assert has_unix_socket(harness.cluster.member("m1").worker.pid) != grpc_only
        address, [partition, *_] = (
            harness.cluster.addresses("m1").app,
            await harness.owned("m2", "m1"),
        )
        async with parti.Client(address) as client:
            assert (await client.send(partition=partition, payload="a count")).payload == b"1"
            await harness.move(partition, "m1", asked="m1")
            await harness.wait_owner(partition, "m1", "m1")
            assert (await client.send(partition=partition, payload="b count")).payload == b"2"
        assert output([*worker, "stream"], ROOT, PARTI_ADDRESS=address) == "300000\n"


@pytest.mark.parametrize("old", ["sidecar", "module"])
async def test_go_sends_and_serves_beside_the_last_release(old, tmp_path):
    programs, worker = released(), go_twin(grpc_only=False)
    if old == "module":
        programs, worker = TODAY, released_go_worker_app(TWIN, LAST_RELEASE)
    async with cluster_of(worker, tmp_path, 2, *PATIENT, programs=programs) as harness:
        async with load_of(worker, harness, "m1") as sent:
            await asyncio.to_thread(harness.cluster.reload_workers)
            await send_to_all(harness, "m2")
        verdict = harness.judge(sent)
        assert set(verdict.outcomes) == {Outcome.ACKNOWLEDGED}, f"\n{verdict}"


MUTANTS = {
    "the lease is not checked": (
        "!ending && !e.lease.held()",
        "false",
        check_nothing_starts_without_a_lease,
    ),
    "queued messages are dropped": (
        'e.refuse(m, pb.Reason_REASON_STALE_EPOCH, "its epoch ended before it could start")',
        "",
        check_queued_messages_move_on,
    ),
    "queued messages run after the revocation": (
        "case ending:",
        "case false:",
        check_queued_messages_move_on,
    ),
}


@pytest.mark.long
@pytest.mark.alone
@pytest.mark.parametrize("mutant", MUTANTS)
async def test_the_scenarios_notice_a_broken_go_worker(mutant, tmp_path):
    old, new, check = MUTANTS[mutant]
    source, mutated = GO_WORKER / "worker" / "lanes.go", tmp_path / "lanes.go"
    assert source.read_text().count(old) == 1
    mutated.write_text(source.read_text().replace(old, new))
    overlay = tmp_path / "overlay.json"
    overlay.write_text(json.dumps({"Replace": {str(source): str(mutated)}}))
    worker = go_worker_app(TWIN, f"-overlay={overlay}")
    with pytest.raises(AssertionError) as failed:
        await check(worker, tmp_path)
    assert failed.traceback[-1].name == check.__name__, failed.value
