"""Start the sidecars and workers of a local cluster: commands, ports and environment."""

import contextlib
import os
import random
import socket
import sys
import time
import uuid
from collections.abc import Sequence
from pathlib import Path

from parti_cli.dev.gateway import gateway_environment, has_gateway, member_gateway_flags
from parti_cli.dev.processes import Process, is_running, spawn
from parti_cli.dev.state import Addresses, ClusterFiles, ClusterState, MemberState
from parti_cli.errors import DevClusterError
from parti_common.formats.entity_calls import HOST_SECRET_VARIABLE, REPAIRS_VARIABLE

__all__ = [
    "OWN_PROGRAM",
    "SIDECAR_COMMAND",
    "application_environment",
    "import_path_environment",
    "log_tail",
    "planned_addresses",
    "planned_worker_port",
    "repairs_environment",
    "start_reloader",
    "start_sidecar",
    "start_worker",
    "wait_for_addresses",
]

# -P keeps a file in the user's folder, such as queue.py, from shadowing the standard library.
OWN_PROGRAM = (sys.executable, "-P", "-m")
SIDECAR_COMMAND = (*OWN_PROGRAM, "parti_sidecar.main")
_HOST = "127.0.0.1"
_PORTS_PER_MEMBER = 10
# Ports for HTTP workers. They are below the kernel's ephemeral range, so that a port stays free
# while its worker is down.
_WORKER_PORTS = range(30_000, 32_768)
_UNBUFFERED = {"PYTHONUNBUFFERED": "1"}  # buffered output is logged late, or lost on a kill
_TRACED = {"PYTHONFAULTHANDLER": "1"}  # otherwise a crash in native code logs nothing
_MARK = "_PARTI_DEV_WORKER"
# Only the first or only member founds a cluster, so no other member can be dialling it.
_FOUNDS_AT_ONCE = {"PARTI_BOOTSTRAP_LISTEN_MS": "0"}
_POLL_S = 0.02
_TAIL_LINES = 8
_TAIL_BYTES = 8192


def planned_addresses(base_port: int, number: int, *, gateway: bool = False) -> Addresses:
    """Return the addresses of member `number`; without a base port, all use port 0."""
    first = base_port + _PORTS_PER_MEMBER * (number - 1) if base_port else 0
    ports = [first + offset if first else 0 for offset in (0, 1, 2, 3, 6)[: 4 + gateway]]
    return Addresses(*(f"{_HOST}:{port}" for port in ports))


def planned_worker_port(state: ClusterState) -> int:
    """Choose the port for the newest member's HTTP worker; return 0 for other kinds of worker."""
    if not (state.http_path or state.entity_store or has_gateway(state)):
        return 0
    if state.base_port:
        return state.base_port + _PORTS_PER_MEMBER * (state.members_ever - 1) + 4
    promised = {member.worker_port for member in state.members.values()}
    for port in set(random.sample(_WORKER_PORTS, 100)) - promised:
        with contextlib.suppress(OSError), socket.create_server((_HOST, port)):
            return port
    raise DevClusterError("no free port was found for the worker", hint="Use --base-port.")


def check_common_flags(flags: Sequence[str], members: int) -> None:
    """Reject flags that members cannot share, which would otherwise cause a startup timeout."""
    if "--data-dir" in flags:
        hint = "Use --dir to choose the directory of the whole cluster."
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
    """Start the member's sidecar. It bootstraps the cluster if `founding`, and joins it
    otherwise.
    """
    data = files.data_directory(member.name)
    data.mkdir(parents=True, exist_ok=True)
    files.address_file(member.name).unlink(missing_ok=True)
    addresses = member.addresses
    flags = ["--name", member.name, "--data-dir", str(data), "--log-format", "human"]
    flags += ["--app-address", addresses.app, "--peer-address", addresses.peer]
    flags += ["--admin-address", addresses.admin, "--http-address", addresses.http]
    if has_gateway(state):
        flags += member_gateway_flags(state, member)
    elif state.http_path:
        flags += ["--worker-url", f"localhost:{member.worker_port}{state.http_path}"]
    if founding:
        flags += ["--bootstrap", "--partitions", str(state.partitions)]
    else:
        others = [other.addresses for other in state.members.values() if other is not member]
        flags += ["--join", ",".join(other.peer for other in others if other.chosen)]
    # Run in the folder of `up`, for relative paths in the settings. If that folder is gone, a
    # sidecar without such paths still starts.
    folder = state.worker_directory if os.access(state.worker_directory, os.X_OK) else None
    return spawn(
        [*command, *flags, *state.arguments, *member.arguments],
        log=files.log(member.name, "sidecar"),
        environment=import_path_environment() | gateway_environment(state) | _FOUNDS_AT_ONCE,
        directory=folder,
    )


def start_worker(files: ClusterFiles, state: ClusterState, member: MemberState) -> Process:
    """Start the application beside its sidecar."""
    own = {"PORT": str(member.worker_port)} if member.worker_port else {}
    if state.entity_store:
        own[HOST_SECRET_VARIABLE] = state.host_secret
    own[_MARK] = uuid.uuid4().hex
    try:
        files.worker_mark(member.name).write_text(f"{_MARK}={own[_MARK]}", encoding="ascii")
        return spawn(
            state.worker_command,
            log=files.log(member.name, "worker"),
            environment=_UNBUFFERED
            | _TRACED
            | repairs_environment()
            | application_environment(member, state.tls_dir(member))
            | own,
            directory=state.worker_directory or None,
        )
    except OSError as error:
        program = state.worker_command[0]
        for_shell = program in ("cd", "source", "export") or set(program) & set("=~$")
        hint = (
            "The command is not run by a shell: write --worker \"sh -c '...'\"."
            if for_shell
            else ""
        )
        if error.filename == state.worker_directory:
            program += f" in {error.filename}"
        raise DevClusterError(f"cannot run {program}: {error.strerror}", hint=hint) from error


def start_reloader(files: ClusterFiles, started_ns: int) -> Process:
    """Start the process that restarts the workers if their source changes after `started_ns`."""
    return spawn(
        (*OWN_PROGRAM, "parti_cli.reloader", str(files.directory), str(started_ns)),
        log=files.reload_log,
        environment=os.environ,  # restarted workers inherit the same environment
    )


def application_environment(member: MemberState, tls_dir: str = "") -> dict[str, str]:
    """Return the environment through which an application finds this member's sidecar."""
    shown = {"PARTI_TLS_DIR": tls_dir} if tls_dir else {}
    if member.addresses.gateway:
        shown["PARTI_GATEWAY_URL"] = f"http://{member.addresses.gateway}"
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


def repairs_environment() -> dict[str, str]:
    """Return the variable that allows repairs of entities, unless the user has turned it off."""
    return {REPAIRS_VARIABLE: os.environ.get(REPAIRS_VARIABLE, "true")}


def import_path_environment() -> dict[str, str]:
    """Return the environment for parti's own subprocesses: our import path, no PARTI_*
    variables.
    """
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("PARTI_")}
    return inherited | {"PYTHONPATH": os.pathsep.join(path for path in sys.path if path)}


def wait_for_addresses(files: ClusterFiles, member: MemberState, deadline: float) -> Addresses:
    """Wait until the member's sidecar listens and return the addresses that it chose."""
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
                f"the sidecar of {member.name} exited during startup", hint=log_tail(log)
            )
        if time.monotonic() >= deadline:
            raise DevClusterError(
                f"the sidecar of {member.name} did not start listening in time", hint=log_tail(log)
            )
        time.sleep(_POLL_S)


def log_tail(log: Path) -> str:
    """Return a message with the path of a log and its last lines."""
    try:
        with log.open("rb") as lines:
            lines.seek(max(0, log.stat().st_size - _TAIL_BYTES))
            text = lines.read().decode(errors="replace").strip()
    except OSError:
        text = ""
    last = "\n".join(f"  | {line}" for line in text.splitlines()[-_TAIL_LINES:])
    return f"Its log is {log}" + (f" and ends with:\n{last}" if last else "; it is empty.")
