"""A local cluster of real sidecar and worker processes, with its state in one directory.

`DevCluster` serves `parti dev`, the demo, the process tests and the benchmarks. All its state is on
disk, so a later program can manage a cluster that an earlier one started. As a context manager it
*owns* the cluster: all processes are killed when the block exits, or by `parti_cli.reaper` if this
program is killed.

All methods block, each with a deadline, and may be called from several threads (`await
asyncio.to_thread(cluster.kill, "m1")`). Members are named m1, m2...; a number is never reused.
"""

import atexit
import contextlib
import shutil
import signal
import subprocess
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from types import TracebackType
from typing import Self

from parti_cli.connection import AdminConnection
from parti_cli.dev import entity_host, launching
from parti_cli.dev.certificates import make_certificate
from parti_cli.dev.gateway import has_gateway
from parti_cli.dev.member_processes import (
    Part,
    answers,
    end_orphans,
    processes_of,
    run_stop_hook,
    runs,
    signal_parts,
)
from parti_cli.dev.processes import send_signal, wait_ended
from parti_cli.dev.settings import extra_stop_s
from parti_cli.dev.state import Addresses, ClusterFiles, ClusterState, MemberState, current_folder
from parti_cli.errors import CliError, DevClusterError
from parti_proto import admin_pb2, app_pb2

__all__ = ["DevCluster", "Part"]

_POLL_S = 0.05
_CALL_TIMEOUT_S = 2.0
_KILL_TIMEOUT_S = 10.0
_WORKER_TIMEOUT_S = 3.0  # time for a new worker to attach or exit
_ACCEPT_TIMEOUT_S = 5.0  # time for an attached worker to accept or refuse its partitions
_BALANCE_TIMEOUT_S = 3.0  # time for the first partitions to spread over the workers
_WORKER_END_S = 10.0  # time for a worker to exit before it is killed and replaced
START_TIMEOUT_S = 60.0
STOP_TIMEOUT_S = 40.0  # a sidecar drains for 20 s at most by default


class DevCluster:
    """The local cluster of one directory."""

    def __init__(
        self,
        directory: Path,
        *,
        sidecar_command: Sequence[str] = launching.SIDECAR_COMMAND,
        on_progress: Callable[[str], None] = lambda _line: None,
    ) -> None:
        whole = directory if directory.is_absolute() else current_folder() / directory
        self.files = ClusterFiles(whole.resolve())
        self._sidecar_command = tuple(sidecar_command)
        self._on_progress = on_progress
        self._reaper: subprocess.Popen[bytes] | None = None

    def __enter__(self) -> Self:
        """Take ownership: kill the cluster when the block exits or this program dies."""
        self._reaper = subprocess.Popen(
            [*launching.OWN_PROGRAM, "parti_cli.reaper", str(self.files.directory)],
            stdin=subprocess.PIPE,
            env=launching.import_path_environment(),
            start_new_session=True,
        )
        atexit.register(self.close)
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.close()

    # --- cluster lifecycle ---

    def up(  # noqa: PLR0913 - all but one are named
        self,
        members: int,
        *,
        partitions: int = 64,
        worker: Sequence[str] = (),
        http_path: str = "",
        reload: bool = False,
        base_port: int = 0,
        entity_store: str = "",
        sidecar_arguments: Sequence[str] = (),
        tls: bool = False,
        timeout_s: float = START_TIMEOUT_S,
    ) -> None:
        """Start a new cluster and wait until every member is ready; on failure, kill it."""
        assert members >= 1, "a cluster has at least one member"
        launching.check_common_flags(sidecar_arguments, members)
        deadline = time.monotonic() + timeout_s
        with self.files.locked():
            if self.files.exists():
                raise DevClusterError(
                    f"there is a local cluster in {self.files.directory} already",
                    hint=f"`{self.files.command('status')}` shows it, "
                    f"`{self.files.command('down')}` stops it, "
                    f"`{self.files.command('restart')}` starts it again.",
                )
            self.files.wipe()
            self.files.hide_from_git()
            arguments = list(sidecar_arguments)
            if tls:
                make_certificate(self.files.certificates)
                arguments += ["--tls-dir", str(self.files.certificates)]
            state = ClusterState(partitions, arguments, list(worker), base_port)
            state.http_path, state.entity_store = http_path, entity_store
            state.worker_directory = str(current_folder())
            self.files.save(state)
        try:
            started_ns = time.time_ns()
            self._start_members(members, deadline)
            if reload:
                with self._changing() as state:
                    state.reloader = launching.start_reloader(self.files, started_ns)
        except BaseException:
            self.close()
            raise

    def add(
        self, *, sidecar_arguments: Sequence[str] = (), timeout_s: float = START_TIMEOUT_S
    ) -> str:
        """Start one more member, wait until it is ready and return its name."""
        deadline = time.monotonic() + timeout_s
        name = self._create(sidecar_arguments, founding=False)
        self._await_addresses([name], deadline)
        self.wait_ready([name], timeout_s=deadline - time.monotonic())
        self._start_workers([name])
        return name

    def close(self) -> None:
        """Kill all processes and delete the state file; logs and data stay on disk."""
        atexit.unregister(self.close)
        with self.files.locked():
            if self.files.exists():
                state = self.files.load()
                if state.reloader is not None:
                    send_signal(state.reloader, signal.SIGKILL)
                for member in state.members.values():
                    signal_parts(self.files, member, Part.ALL, signal.SIGKILL)
                for member in state.members.values():
                    self._await_end(member, Part.ALL, _KILL_TIMEOUT_S)
                self.files.forget()
        if self._reaper is not None:
            self._reaper.communicate(timeout=_KILL_TIMEOUT_S)  # closes its stdin, so it exits
            self._reaper = None

    # --- one member ---

    def kill(self, name: str, part: Part = Part.ALL) -> None:
        """Send SIGKILL to the member's processes and wait until they have exited."""
        member = self.member(name)
        signal_parts(self.files, member, part, signal.SIGKILL)
        self._await_end(member, part, _KILL_TIMEOUT_S)

    def pause(self, name: str, part: Part = Part.ALL) -> None:
        """Freeze the member's processes (SIGSTOP)."""
        self._signal_running(name, part, signal.SIGSTOP)

    def resume(self, name: str, part: Part = Part.ALL) -> None:
        """Resume the member's frozen processes (SIGCONT)."""
        self._signal_running(name, part, signal.SIGCONT)

    def stop_gracefully(self, name: str, timeout_s: float = STOP_TIMEOUT_S) -> None:
        """Send SIGTERM to the worker and the sidecar in turn, as Kubernetes does, and wait for
        each. An HTTP server cannot hand over its partitions, so its stop hook runs first.
        """
        deadline = time.monotonic() + timeout_s
        member = self.member(name)
        if member.worker_port and runs(member.sidecar) and member.addresses.chosen:
            signal_parts(self.files, member, Part.ALL, signal.SIGCONT)
            if failure := run_stop_hook(member, timeout_s):
                self._on_progress(f"{name} stops without a handover: {failure}")
        for part in (Part.WORKER, Part.HOST, Part.SIDECAR):
            signal_parts(self.files, member, part, signal.SIGTERM)
            # Resume the process, since a frozen one cannot handle SIGTERM.
            signal_parts(self.files, member, part, signal.SIGCONT)
            self._await_end(member, part, deadline - time.monotonic())

    def restart(
        self, name: str, *, lose_disk: bool = False, timeout_s: float = START_TIMEOUT_S
    ) -> None:
        """Restart the member at its previous addresses, stopping it gracefully first if it runs."""
        deadline = time.monotonic() + timeout_s
        self.stop_gracefully(name, timeout_s)
        self.start([name], lose_disk=lose_disk)
        # The member's addresses are still unknown if the `add` that started it was interrupted.
        self._await_addresses([name], deadline)
        self.wait_ready([name], timeout_s=deadline - time.monotonic())
        self._start_workers([name])

    def start(self, names: Iterable[str], *, lose_disk: bool = False) -> None:
        """Start the sidecars of stopped members without waiting until they are ready."""
        with self._changing() as state:
            for name in names:
                member = self._find(state, name)
                assert not runs(member.sidecar), f"{name} still runs"
                if lose_disk and self.files.data_directory(name).exists():
                    shutil.rmtree(self.files.data_directory(name))
                member.sidecar = launching.start_sidecar(
                    self.files,
                    state,
                    member,
                    command=self._sidecar_command,
                    founding=len(state.members) == 1,
                )

    def start_ended(self, *, timeout_s: float = START_TIMEOUT_S) -> None:
        """Start all stopped members, as after a reboot, and wait until they are ready."""
        deadline = time.monotonic() + timeout_s
        ended = [member.name for member in self.members() if not runs(member.sidecar)]
        self.start(ended)
        for member in self.members():
            # The worker has exited, but its child processes may still be running.
            if not runs(member.worker):
                signal_parts(self.files, member, Part.WORKER, signal.SIGTERM)
        names = [member.name for member in self.members()]
        self._await_addresses(names, deadline)
        if ended:
            self.wait_ready(ended, timeout_s=deadline - time.monotonic())
        self._start_workers(names)

    def reload_workers(self, names: Sequence[str] = (), *, because: str = "") -> None:
        """Restart the workers of these members (default: all running); `because` goes to their
        logs.
        """
        state = self.files.load()
        if not state.worker_command:
            text = "no application was started beside the sidecars of this cluster"
            raise DevClusterError(text, hint="`parti dev up --worker CMD` does that.")
        chosen = [self._find(state, name) for name in names or self.running()]
        for member in chosen:
            if not runs(member.sidecar):
                raise DevClusterError(f"the sidecar of {member.name} is not running")
            signal_parts(self.files, member, Part.WORKER, signal.SIGTERM)
            signal_parts(self.files, member, Part.WORKER, signal.SIGCONT)
        deadline = time.monotonic() + _WORKER_END_S + extra_stop_s(self.files)
        for member in chosen:
            if member.worker and not wait_ended(member.worker, deadline - time.monotonic()):
                self.kill(member.name, Part.WORKER)
            if because:
                self.note_in_worker_logs(f"{because}: restarting", [member.name])
        self._start_workers([member.name for member in chosen])

    def note_in_worker_logs(self, text: str, names: Sequence[str] = ()) -> None:
        """Add a line to the logs of these members' workers (default: all running)."""
        for name in names or self.running():
            with self.files.log(name, "worker").open("a", encoding="utf-8") as log:
                log.write(f"parti: {text}\n")

    def remove(self, name: str, timeout_s: float = STOP_TIMEOUT_S) -> None:
        """Remove a member permanently: drain it, stop it and delete its data."""
        deadline = time.monotonic() + timeout_s
        helper = next((other for other in self.answering() if other != name), None)
        if helper is None and any(member.name != name for member in self.members()):
            hint = f"`{self.files.command('status')}` shows which are stopped or frozen."
            raise DevClusterError(f"cannot remove {name}: no other member answers", hint=hint)
        if helper is None:
            raise DevClusterError(
                f"{name} is the last running member",
                hint=f"Stop the whole cluster with `{self.files.command('down')}`.",
            )
        found = self._reported(helper, name)
        if found is not None:
            request = admin_pb2.SetIntentRequest(
                member_id=found.member_id, intent=admin_pb2.INTENT_REMOVE, force=True
            )
            with self.admin(helper) as admin:
                admin.call(admin.stub.SetIntent, request)
            self._poll(
                deadline,
                lambda: self._owned(helper, name) == 0,
                lambda: f"{name} still owns {self._owned(helper, name)} partitions",
            )
            # Stopping the member gracefully closes its session in the cluster.
            self.stop_gracefully(name, deadline - time.monotonic())
            self._poll(
                deadline,
                lambda: self._reported(helper, name) is None,
                lambda: f"{name} is still a member of the cluster",
            )
        self.kill(name)
        with self._changing() as state:
            del state.members[name]
        shutil.rmtree(self.files.member_directory(name))

    # --- queries ---

    def members(self) -> list[MemberState]:
        """Return all members in the state file."""
        return list(self.files.load().members.values())

    def member(self, name: str) -> MemberState:
        """Return the named member from the state file."""
        return self._find(self.files.load(), name)

    def running(self) -> list[str]:
        """Return the names of the members whose sidecar is alive."""
        return [member.name for member in self.members() if runs(member.sidecar)]

    def answering(self) -> list[str]:
        """Return the names of the members whose sidecar is alive and not frozen."""
        return [member.name for member in self.members() if answers(member.sidecar)]

    def addresses(self, name: str) -> Addresses:
        """Return the addresses on which the member's sidecar listens."""
        return self.member(name).addresses

    def admin(self, name: str, timeout_s: float = _CALL_TIMEOUT_S) -> AdminConnection:
        """Return a connection to the member's admin API, to be used as a context manager."""
        state = self.files.load()
        member = self._find(state, name)
        return AdminConnection(member.addresses.admin, timeout_s, state.tls_dir(member))

    def status(self, name: str, timeout_s: float = _CALL_TIMEOUT_S) -> admin_pb2.Status:
        """Return the status that the member reports."""
        with self.admin(name, timeout_s) as admin:
            reply: admin_pb2.Status = admin.call(admin.stub.GetStatus, admin_pb2.GetStatusRequest())
            return reply

    def partitions(self, name: str) -> list[app_pb2.PartitionState]:
        """Return the partition table as this member sees it."""
        with self.admin(name) as admin:
            reply = admin.call(admin.stub.ListPartitions, admin_pb2.ListPartitionsRequest())
        return list(reply.partitions)

    def wait_ready(
        self, names: Sequence[str] | None = None, *, timeout_s: float = START_TIMEOUT_S
    ) -> None:
        """Wait until members (default: all) are ready: they have a session and the table."""
        deadline = time.monotonic() + timeout_s
        for name in names or [member.name for member in self.members()]:
            self._poll(deadline, lambda: self._is_ready(name), lambda: f"{name} is not ready")  # noqa: B023 - called at once
            self._on_progress(f"{name} is ready")

    def workers_ended(
        self, among: Sequence[str] = (), *, timeout_s: float = _WORKER_TIMEOUT_S
    ) -> list[str]:
        """Return the members (default: among all) whose worker has exited.

        First waits up to `timeout_s` for starting workers to attach or exit.
        """
        deadline = time.monotonic() + timeout_s
        names = self._with_workers(among)
        while time.monotonic() < deadline and any(map(self._worker_is_starting, names)):
            time.sleep(_POLL_S)
        return [name for name in names if not runs(self.member(name).worker)]

    def workers_unattached(self, among: Sequence[str] = ()) -> list[str]:
        """Return the members (default: among all) whose sidecar waits for its worker."""
        return [name for name in self._with_workers(among) if self._awaits_worker(name)]

    def wait_balanced(self, timeout_s: float = _BALANCE_TIMEOUT_S) -> None:
        """Wait up to `timeout_s` until members whose workers are all attached own even shares.

        The first worker to attach gets all partitions, and the others get theirs a moment later.
        """
        deadline, partitions = time.monotonic() + timeout_s, self.files.load().partitions
        with contextlib.suppress(CliError):
            while time.monotonic() < deadline:
                statuses = [self.status(member.name) for member in self.members()]
                owned = [status.partitions_owned for status in statuses]
                is_even = sum(owned) == partitions and max(owned) - min(owned) <= 1
                if is_even or not all(status.worker_attached for status in statuses):
                    return
                time.sleep(_POLL_S)

    def database_problems(self) -> dict[str, str]:
        """Return, by member, why its entity worker or host cannot use its database."""
        problems = {}
        for name in self.running():
            with contextlib.suppress(CliError):
                if problem := self.status(name).database_problem:
                    problems[name] = problem
        return problems

    def refusals(self, *, timeout_s: float = _ACCEPT_TIMEOUT_S) -> dict[str, str]:
        """Return, by member, the error with which its worker refuses partitions.

        First waits up to `timeout_s` for the attached workers to accept or refuse theirs.
        """
        deadline = time.monotonic() + timeout_s
        while True:
            found, undecided = {}, False
            for name in self.answering():
                with contextlib.suppress(CliError):
                    unsettled, status = self._unsettled(name), self.status(name)
                    # Until a restarted worker attaches, the errors are those of its predecessor.
                    if status.troubles and not self._awaits_worker(name):
                        found[name] = status.troubles[0].error
                    if status.worker_attached and (unsettled or status.partitions_starting):
                        undecided = True
            if found or not undecided or time.monotonic() >= deadline:
                return found
            time.sleep(_POLL_S)

    # --- internals ---

    @contextlib.contextmanager
    def _changing(self) -> Iterator[ClusterState]:
        """Lock and yield the state, then save it, even if the block raises."""
        with self.files.locked():
            state = self.files.load()
            self.files.check_no_copy(state)
            try:
                yield state
            finally:
                self.files.save(state)

    def _start_members(self, members: int, deadline: float) -> None:
        first = self._create((), founding=True)
        self._await_addresses([first], deadline)
        others = [self._create((), founding=False) for _ in range(members - 1)]
        self._await_addresses(others, deadline)
        self.wait_ready(timeout_s=deadline - time.monotonic())
        self._start_workers([first, *others])

    def _create(self, arguments: Sequence[str], *, founding: bool) -> str:
        """Add a new member to the state, start its sidecar and return its name."""
        with self._changing() as state:
            state.members_ever += 1
            name = f"m{state.members_ever}"
            addresses = launching.planned_addresses(
                state.base_port, state.members_ever, gateway=has_gateway(state)
            )
            member = MemberState(name, list(arguments), addresses)
            member.worker_port = launching.planned_worker_port(state)
            state.members[name] = member
            member.sidecar = launching.start_sidecar(
                self.files, state, member, command=self._sidecar_command, founding=founding
            )
        self._on_progress(f"{name} started")
        return name

    def _await_addresses(self, names: Sequence[str], deadline: float) -> None:
        for name in names:
            addresses = launching.wait_for_addresses(self.files, self.member(name), deadline)
            with self._changing() as state:
                state.members[name].addresses = addresses

    def _start_workers(self, names: Sequence[str]) -> None:
        deadline = time.monotonic() + _WORKER_END_S
        for member in map(self.member, names):
            # End an exited worker's children now, because they cannot be found once it is replaced.
            if not runs(member.worker):
                end_orphans(self.files, member, deadline)
        started_ns = time.time_ns()
        with self._changing() as state:
            for name in names:
                member = state.members[name]
                if state.worker_command and not runs(member.worker):
                    member.worker = launching.start_worker(self.files, state, member)
                if state.entity_store and not runs(member.host):
                    member.host = entity_host.start_host(self.files, state, member)
            # Restart the reloader if it has exited, as after a reboot or a move of the directory.
            if state.reloader is not None and not runs(state.reloader):
                state.reloader = launching.start_reloader(self.files, started_ns)

    def _is_ready(self, name: str) -> bool:
        member = self.member(name)
        if not runs(member.sidecar):
            log = self.files.log(name, "sidecar")
            raise DevClusterError(
                f"the sidecar of {name} is not running", hint=launching.log_tail(log)
            )
        try:
            return self.status(name).state == "ready"
        except CliError:
            return False

    def _with_workers(self, among: Sequence[str]) -> list[str]:
        members = [self.member(name) for name in among] or self.members()
        return [member.name for member in members if member.worker is not None]

    def _worker_is_starting(self, name: str) -> bool:
        return self._awaits_worker(name) and runs(self.member(name).worker)

    def _awaits_worker(self, name: str) -> bool:
        try:
            status = self.status(name)
        except CliError:
            return False
        return not (status.worker_attached or status.database_problem)

    def _unsettled(self, name: str) -> int:
        try:
            partitions = self.partitions(name)
        except CliError:
            return -1
        return sum(item.phase != app_pb2.PHASE_OWNED for item in partitions)

    def _reported(self, helper: str, name: str) -> admin_pb2.Member | None:
        """Return member `name` as listed by member `helper`, or None if it is not listed."""
        with self.admin(helper) as admin:
            reply = admin.call(admin.stub.ListMembers, admin_pb2.ListMembersRequest())
        return next((item for item in reply.members if item.name == name), None)

    def _owned(self, helper: str, name: str) -> int:
        found = self._reported(helper, name)
        return found.partitions_owned if found is not None else 0

    def _find(self, state: ClusterState, name: str) -> MemberState:
        member = state.members.get(name)
        if member is None:
            known = ", ".join(state.members) or "none"
            raise DevClusterError(f"no local member is called {name}", hint=f"Members: {known}.")
        return member

    def _signal_running(self, name: str, part: Part, number: signal.Signals) -> None:
        member = self.member(name)
        if not any(runs(process) for _, process in processes_of(member, part)):
            what = name if part is Part.ALL else f"the {part} of {name}"
            raise DevClusterError(f"{what} is not running")
        signal_parts(self.files, member, part, number)

    def _await_end(self, member: MemberState, part: Part, timeout_s: float) -> None:
        for kind, process in processes_of(member, part):
            if not wait_ended(process, timeout_s):
                raise DevClusterError(
                    f"the {kind} of {member.name} (pid {process.pid}) did not exit in time",
                    hint=launching.log_tail(self.files.log(member.name, kind)),
                )

    def _poll(self, deadline: float, done: Callable[[], bool], describe: Callable[[], str]) -> None:
        while not done():
            if time.monotonic() >= deadline:
                raise DevClusterError(
                    f"timed out: {describe()}",
                    hint=f"The logs are in {self.files.directory / 'members'}.",
                )
            time.sleep(_POLL_S)
