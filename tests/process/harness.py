"""The harness of the process tests: it starts a cluster, injects faults and checks the history."""

import asyncio
import signal
import time
import urllib.request
from collections import Counter
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

from prometheus_client.parser import text_string_to_metric_families

from parti_cli.dev.cluster import DevCluster, Part
from parti_cli.dev.launching import application_environment
from parti_cli.dev.processes import Process, send_signal, spawn, wait_ended
from parti_proto import admin_pb2, app_pb2
from tests.process.history import Freeze, Sent, Verdict, judge
from tests.process.load import PARTITIONS, Sender
from tests.process.ports import claimed_base_port
from tests.process.recorder import boottime_ns, read_executions
from tests.released.programs import TODAY, Programs
from tests.support.clusters import wait_settled
from tests.support.waiting import POLL_S, PROCESS_DEADLINE_S, eventually

WAIT_S = PROCESS_DEADLINE_S
LOG_LINES_SHOWN = 25


class Harness:
    """One cluster with its test workers and senders."""

    def __init__(
        self,
        folder: Path,
        worker_limits: Sequence[int] = (),
        *,
        programs: Programs = TODAY,
        sdk: Programs = TODAY,
        worker: Sequence[str] = (),
    ) -> None:
        self.cluster = DevCluster(folder / "cluster", sidecar_command=programs.sidecar)
        self.sdk = sdk
        self._worker = worker
        self.notes = folder / "notes"
        self.notes.mkdir()
        self.senders: list[Sender] = []
        self._worker_limits = [str(limit) for limit in worker_limits]
        self._ended_ns: dict[str, int] = {}
        self._freezes: list[Freeze] = []
        self._frozen_since_ns: dict[str, int] = {}
        self._stack = AsyncExitStack()

    @property
    def worker_command(self) -> list[str]:
        if self._worker:
            return [*self._worker, str(self.notes)]
        return self.sdk.with_sdk("tests.process.worker", str(self.notes), *self._worker_limits)

    async def open(self, members: int, arguments: Sequence[str], partitions: int) -> None:
        """Start everything and wait until every partition is served."""
        # An ephemeral port could be taken by another test while its member is down.
        base_port = self._stack.enter_context(claimed_base_port())
        await asyncio.to_thread(self.cluster.__enter__)
        self._stack.push_async_callback(asyncio.to_thread, self.cluster.close)
        await asyncio.to_thread(
            self.cluster.up,
            members,
            partitions=partitions,
            worker=self.worker_command,
            base_port=base_port,
            sidecar_arguments=arguments,
        )
        await self.wait_spread(members, partitions)

    async def close(self) -> None:
        """Close all senders and kill all processes."""
        await self._stack.aclose()

    async def restart(self, member: str, programs: Programs) -> None:
        """Stop a member gracefully and restart it with the sidecar of `programs`."""
        self.cluster._sidecar_command = programs.sidecar
        await asyncio.to_thread(self.cluster.restart, member)
        assert (await self.status(member)).version == programs.version

    async def add(self, programs: Programs) -> str:
        """Add a member that runs the sidecar of `programs`, and return its name."""
        self.cluster._sidecar_command = programs.sidecar
        return await asyncio.to_thread(self.cluster.add)

    # --- senders ---

    async def sender(self, member: str, *, retry: bool = False) -> Sender:
        """Open a new client on this member; it is closed with the harness."""
        name = f"{member}.{len(self.senders)}"
        sender = Sender(name, self.cluster.addresses(member).app, retry=retry)
        await self._stack.enter_async_context(sender)
        self.senders.append(sender)
        return sender

    async def senders_everywhere(self, *, retry: bool = False) -> list[Sender]:
        """Open one client on each running member."""
        return [await self.sender(name, retry=retry) for name in self.cluster.running()]

    @property
    def sent(self) -> list[Sent]:
        return [each for sender in self.senders for each in sender.sent]

    # --- faults ---

    async def kill(self, *members: str, part: Part = Part.ALL) -> None:
        """Kill the members with SIGKILL, and record their workers' time of death."""
        kills = (asyncio.to_thread(self.cluster.kill, member, part) for member in members)
        await asyncio.gather(*kills)
        if part is not Part.SIDECAR:
            for member in members:
                self._ended_ns[self.worker_name(member)] = boottime_ns()

    def pause(self, member: str, part: Part = Part.ALL) -> None:
        """Freeze the member (SIGSTOP), and record when its worker's freeze began."""
        if part is not Part.SIDECAR:
            self._frozen_since_ns[self.worker_name(member)] = boottime_ns()
        self.cluster.pause(member, part)

    def resume(self, member: str, part: Part = Part.ALL) -> None:
        """Resume the member (SIGCONT), and record its worker's freeze."""
        self.cluster.resume(member, part)
        if part is not Part.SIDECAR:
            worker = self.worker_name(member)
            since_ns = self._frozen_since_ns.pop(worker)
            self._freezes.append(Freeze(worker, since_ns, boottime_ns()))

    def second_worker(self, member: str) -> Process:
        """Start a second worker beside the member's sidecar; it is killed with the harness."""
        state = self.cluster.member(member)
        log = self.cluster.files.log(member, "second-worker")
        environment = application_environment(state)
        process = spawn(self.worker_command, log=log, environment=environment)
        self._stack.push_async_callback(asyncio.to_thread, self.end, process)
        return process

    def end(self, process: Process) -> None:
        """Kill a process that is not part of the cluster, and wait for it."""
        send_signal(process, signal.SIGKILL)
        assert wait_ended(process, WAIT_S)

    # --- queries ---

    def worker_name(self, member: str) -> str:
        worker = self.cluster.member(member).worker
        assert worker is not None
        return f"{member}-{worker.pid}"

    async def status(self, member: str) -> admin_pb2.Status:
        return await asyncio.to_thread(self.cluster.status, member)

    async def wait_phase(self, partition: int, phase: app_pb2.Phase, asked: str) -> None:
        """Wait until a member's table shows a partition in a phase."""
        await self._wait_row(partition, asked, lambda row: row.phase == phase, f"be in {phase}")

    async def metric(self, member: str, name: str, **labels: str) -> float:
        """Return the sum of a metric's samples with these labels at one member."""

        def ask() -> str:
            url = f"http://{self.cluster.addresses(member).http}/metrics"
            with urllib.request.urlopen(url, timeout=WAIT_S) as answer:
                text: str = answer.read().decode()
                return text

        families = text_string_to_metric_families(await asyncio.to_thread(ask))
        samples = [each for family in families for each in family.samples if each.name == name]
        assert samples, f"there is no metric {name}"
        return sum(each.value for each in samples if labels.items() <= each.labels.items())

    async def move(self, partition: int, member: str, asked: str) -> None:
        """Request a move, as `parti move` does, without waiting for it."""
        member_id = (await self.members(asked))[member].member_id

        def ask() -> None:
            request = admin_pb2.MoveRequest(partition=partition, to_member=member_id)
            with self.cluster.admin(asked) as admin:
                admin.call(admin.stub.Move, request)

        await asyncio.to_thread(ask)

    async def wait_owner(self, partition: int, member: str, asked: str) -> int:
        """Wait until `member` owns the partition in the table of `asked`; return the epoch."""
        member_id = (await self.members(asked))[member].member_id

        def owns(row: app_pb2.PartitionState) -> bool:
            return row.owner == member_id and row.phase == app_pb2.PHASE_OWNED

        return (await self._wait_row(partition, asked, owns, f"be owned by {member}")).epoch

    async def _wait_row(
        self,
        partition: int,
        asked: str,
        holds: Callable[[app_pb2.PartitionState], bool],
        what: str,
    ) -> app_pb2.PartitionState:
        deadline = time.monotonic() + WAIT_S
        while not holds(row := (await self.table(asked))[partition]):
            assert time.monotonic() < deadline, f"partition {partition} is to {what}: {row}"
            await asyncio.sleep(POLL_S)
        return row

    async def table(self, member: str) -> list[app_pb2.PartitionState]:
        return await asyncio.to_thread(self.cluster.partitions, member)

    async def member_list(self, asked: str) -> list[admin_pb2.Member]:
        """Return the members as listed by the member `asked`."""

        def ask() -> admin_pb2.ListMembersReply:
            with self.cluster.admin(asked) as admin:
                reply: admin_pb2.ListMembersReply = admin.call(
                    admin.stub.ListMembers, admin_pb2.ListMembersRequest()
                )
                return reply

        return list((await asyncio.to_thread(ask)).members)

    async def members(self, asked: str) -> dict[str, admin_pb2.Member]:
        """Return the members by name, as listed by the member `asked`."""
        return {member.name: member for member in await self.member_list(asked)}

    async def member_ids(self, asked: str) -> set[int]:
        return {member.member_id for member in await self.member_list(asked)}

    async def leader(self, asked: str) -> str:
        """Return the leader's name, or "" if there is none."""
        return next((name for name, each in (await self.members(asked)).items() if each.leader), "")

    async def owned(self, member: str, asked: str) -> list[int]:
        """Return the partitions that `member` owns in the table of `asked`."""
        table, members = await self.table(asked), await self.members(asked)
        member_id = members[member].member_id
        return [each.partition for each in table if each.owner == member_id]

    async def wait_log(self, member: str, *texts: str) -> None:
        """Wait for a line with all these texts in the member's log."""

        async def is_logged() -> bool:
            lines = self.cluster.files.log(member, "sidecar").read_text().splitlines()
            return any(all(text in line for text in texts) for line in lines)

        await eventually(is_logged, f"{member} has logged {texts}")

    async def wait_member_gone(self, member_id: int, asked: str) -> None:
        """Wait until the member is removed from the cluster."""

        async def gone() -> bool:
            return member_id not in await self.member_ids(asked)

        await eventually(gone, f"{member_id:x} is no member any more")

    async def wait_spread(self, members: int, partitions: int = PARTITIONS) -> None:
        """Wait until `members` members own equal shares of all partitions."""
        deadline = time.monotonic() + WAIT_S
        fair = {partitions // members, -(-partitions // members)}
        while True:
            table = await self.table(self.cluster.running()[0])
            owned = Counter(each.owner for each in table if each.phase == app_pb2.PHASE_OWNED)
            if (len(owned), owned.total()) == (members, len(table)) and set(owned.values()) <= fair:
                return
            assert time.monotonic() < deadline, f"not spread evenly: {owned}"
            await asyncio.sleep(POLL_S)

    async def wait_settled(self, timeout_s: float = WAIT_S) -> None:
        await asyncio.to_thread(wait_settled, self.cluster, timeout_s=timeout_s)

    def executions_count(self) -> int:
        return len(read_executions(self.notes))

    def judge(self, others_sent: Sequence[Sent] = ()) -> Verdict:
        """Check the recorded history, assert that it has no violations, and return the verdict.

        `others_sent` holds messages that did not come from this harness's senders.
        """
        verdict = judge(
            read_executions(self.notes),
            [*self.sent, *others_sent],
            now_ns=boottime_ns(),
            ended_ns=self._ended_ns,
            freezes=self._freezes,
        )
        assert not verdict.faults, f"\n{verdict}"
        return verdict

    def logs(self) -> str:
        """Return the last log lines of every process."""
        texts = []
        for path in sorted(self.cluster.files.directory.glob("members/*/*.log")):
            lines = path.read_text(encoding="utf-8", errors="replace").splitlines()
            texts.append(
                "\n".join([f"--- {path.parent.name} {path.stem}", *lines[-LOG_LINES_SHOWN:]])
            )
        return "\n".join(texts)


@asynccontextmanager
async def running_cluster(
    folder: Path,
    members: int,
    *,
    arguments: Sequence[str] = (),
    partitions: int = PARTITIONS,
    worker_limits: Sequence[int] = (),
    programs: Programs = TODAY,
    sdk: Programs = TODAY,
    worker: Sequence[str] = (),
) -> AsyncIterator[Harness]:
    """Start a cluster and yield its harness; on failure, attach the logs to the error.

    `programs` selects the version of the sidecars, `sdk` that of the workers' `parti` package.
    `worker` is a command that replaces `tests.process.worker`.
    """
    harness = Harness(folder, worker_limits, programs=programs, sdk=sdk, worker=worker)
    try:
        await harness.open(members, arguments, partitions)
        yield harness
    except BaseException as error:
        error.add_note(harness.logs())
        raise
    finally:
        await harness.close()
