"""How a sidecar or a worker of the local cluster is started: command, environment, first words."""

from __future__ import annotations

import contextlib
import os
import random
import socket
import sys
import time
import uuid
from collections.abc import Sequence
from pathlib import Path

from parti_cli.dev.processes import Process, is_running, spawn
from parti_cli.dev.state import Addresses, ClusterFiles, ClusterState, MemberState
from parti_cli.errors import DevClusterError

__all__ = [
    "OWN_PROGRAM",
    "SIDECAR_COMMAND",
    "application_environment",
    "import_path_environment",
    "log_tail",
    "planned_addresses",
    "planned_worker_port",
    "start_reloader",
    "start_sidecar",
    "start_worker",
    "wait_for_addresses",
]

# -P: a module of the folder in which somebody works, say queue.py, is not Python's own.
OWN_PROGRAM = (sys.executable, "-P", "-m")
SIDECAR_COMMAND = (*OWN_PROGRAM, "parti_sidecar.main")
_HOST = "127.0.0.1"
_PORTS_PER_MEMBER = 10
# Below the ports that the kernel gives away, which it might do while a worker is not running.
_WORKER_PORTS = range(30_000, 32_768)
_UNBUFFERED = {"PYTHONUNBUFFERED": "1"}  # else prints reach the log late, and after a kill never
_MARK = "_PARTI_DEV_WORKER"
_POLL_S = 0.02
_TAIL_LINES = 8
_TAIL_BYTES = 8192


def planned_addresses(base_port: int, number: int) -> Addresses:
    """Four fixed ports of the member with this number, or port 0: any free one."""
    first = base_port + _PORTS_PER_MEMBER * (number - 1) if base_port else 0
    ports = [first + offset if first else 0 for offset in range(4)]
    return Addresses(*(f"{_HOST}:{port}" for port in ports))


def planned_worker_port(state: ClusterState) -> int:
    """Where the worker of the newest member is to listen; 0 unless it is an HTTP server."""
    if not state.http_path:
        return 0
    if state.base_port:
        return state.base_port + _PORTS_PER_MEMBER * (state.members_ever - 1) + 4
    promised = {member.worker_port for member in state.members.values()}
    for port in set(random.sample(_WORKER_PORTS, 100)) - promised:
        with contextlib.suppress(OSError), socket.create_server((_HOST, port)):
            return port
    raise DevClusterError("no free port was found for the worker", hint="Use --base-port.")


def check_common_flags(flags: Sequence[str], members: int) -> None:
    """Refuse what members cannot have in common; the wait for them would only run out."""
    if "--data-dir" in flags:
        hint = "--dir says where the whole cluster is kept."
        raise DevClusterError("data_dir cannot be set: each member has its own", hint=hint)
    if "--name" in flags and members > 1:
        raise DevClusterError("name cannot be set: each member has its own")


def start_sidecar(
    files: ClusterFiles,
    state: ClusterState,
    member: MemberState,
    *,
    command: Sequence[str],
    founding: bool,
) -> Process:
    """Start the sidecar; the first of a new cluster is `founding`, all others join."""
    data = files.data_directory(member.name)
    data.mkdir(parents=True, exist_ok=True)
    files.address_file(member.name).unlink(missing_ok=True)
    addresses = member.addresses
    flags = ["--name", member.name, "--data-dir", str(data), "--log-format", "human"]
    flags += ["--app-address", addresses.app, "--peer-address", addresses.peer]
    flags += ["--admin-address", addresses.admin, "--http-address", addresses.http]
    if member.worker_port:
        flags += ["--worker-url", f"localhost:{member.worker_port}{state.http_path}"]
    if founding:
        flags += ["--bootstrap", "--partitions", str(state.partitions)]
    else:
        others = [other.addresses for other in state.members.values() if other is not member]
        flags += ["--join", ",".join(other.peer for other in others if other.chosen)]
    # Paths among the settings mean what they meant to `up`; a sidecar without any runs anywhere.
    folder = state.worker_directory if os.access(state.worker_directory, os.X_OK) else None
    return spawn(
        [*command, *flags, *state.arguments, *member.arguments],
        log=files.log(member.name, "sidecar"),
        environment=import_path_environment(),
        directory=folder,
    )


def start_worker(files: ClusterFiles, state: ClusterState, member: MemberState) -> Process:
    """Start the application beside its sidecar."""
    own = {"PORT": str(member.worker_port)} if member.worker_port else {}
    own[_MARK] = uuid.uuid4().hex
    try:
        files.worker_mark(member.name).write_text(f"{_MARK}={own[_MARK]}", encoding="ascii")
        return spawn(
            state.worker_command,
            log=files.log(member.name, "worker"),
            environment=_UNBUFFERED | application_environment(member, state.tls_dir(member)) | own,
            directory=state.worker_directory or None,
        )
    except OSError as error:
        program = state.worker_command[0]
        for_shell = program in ("cd", "source", "export") or set(program) & set("=~$")
        hint = "No shell reads the command: write --worker \"sh -c '...'\"." if for_shell else ""
        if error.filename == state.worker_directory:
            program += f" in {error.filename}"
        raise DevClusterError(f"cannot run {program}: {error.strerror}", hint=hint) from error


def start_reloader(files: ClusterFiles) -> Process:
    """Start what starts the workers again when their source changes."""
    return spawn(
        (*OWN_PROGRAM, "parti_cli.reloader", str(files.directory)),
        log=files.reload_log,
        environment=os.environ,  # its workers get what the first ones got
    )


def application_environment(member: MemberState, tls_dir: str = "") -> dict[str, str]:
    """Where an application beside this member finds its sidecar."""
    shown = {"PARTI_TLS_DIR": tls_dir} if tls_dir else {}
    return (
        os.environ
        | shown
        | {
            "PARTI_ADDRESS": member.addresses.app,
            "PARTI_ADMIN": member.addresses.admin,
            "PARTI_MEMBER": member.name,
            "PARTI_URL": f"http://{member.addresses.http}",
        }
    )


def import_path_environment() -> dict[str, str]:
    """For programs of parti itself: the same modules as here, and no settings from outside."""
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("PARTI_")}
    return inherited | {"PYTHONPATH": os.pathsep.join(path for path in sys.path if path)}


def wait_for_addresses(files: ClusterFiles, member: MemberState, deadline: float) -> Addresses:
    """The ports that the sidecar chose, once it listens."""
    if member.addresses.chosen:
        return member.addresses
    while True:
        chosen = files.chosen_addresses(member.name)
        if chosen is not None:
            return chosen
        assert member.sidecar is not None, "it was just started"
        log = files.log(member.name, "sidecar")
        if not is_running(member.sidecar):
            raise DevClusterError(
                f"the sidecar of {member.name} ended while starting", hint=log_tail(log)
            )
        if time.monotonic() >= deadline:
            raise DevClusterError(
                f"the sidecar of {member.name} does not listen yet", hint=log_tail(log)
            )
        time.sleep(_POLL_S)


def log_tail(log: Path) -> str:
    """The last words of a process and where to read the rest."""
    try:
        with log.open("rb") as lines:
            lines.seek(max(0, log.stat().st_size - _TAIL_BYTES))
            text = lines.read().decode(errors="replace").strip()
    except OSError:
        text = ""
    last = "\n".join(f"  | {line}" for line in text.splitlines()[-_TAIL_LINES:])
    return f"Its log is {log}" + (f" and ends with:\n{last}" if last else "; it is empty.")
