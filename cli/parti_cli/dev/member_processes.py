"""The processes of one local member: its sidecar, its worker and the worker's children."""

import http.client
import signal
import time
from contextlib import closing
from enum import StrEnum

from parti_cli.dev.processes import (
    Process,
    is_paused,
    is_running,
    marked_groups,
    send_signal,
    signal_group,
)
from parti_cli.dev.state import ClusterFiles, MemberState

__all__ = [
    "Part",
    "answers",
    "end_orphans",
    "processes_of",
    "run_stop_hook",
    "runs",
    "signal_parts",
]

_POLL_S = 0.05


class Part(StrEnum):
    """Selects the processes of a member that an operation applies to."""

    ALL = "all"
    SIDECAR = "sidecar"
    WORKER = "worker"
    HOST = "host"


def runs(process: Process | None) -> bool:
    """Return whether the process was started and is alive."""
    return process is not None and is_running(process)


def answers(process: Process | None) -> bool:
    """Return whether the process is alive and not frozen."""
    return process is not None and is_running(process) and not is_paused(process)


def processes_of(member: MemberState, part: Part) -> list[tuple[Part, Process]]:
    """Return the selected processes, worker first: it may need its sidecar while shutting down."""
    every = ((Part.WORKER, member.worker), (Part.HOST, member.host), (Part.SIDECAR, member.sidecar))
    return [
        (kind, process)
        for kind, process in every
        if process is not None and part in {kind, Part.ALL}
    ]


def signal_parts(
    files: ClusterFiles, member: MemberState, part: Part, number: signal.Signals
) -> None:
    """Signal the selected processes and their children, including orphans of the worker."""
    # Signal the known processes before the slow search for orphans, so that a sidecar killed with
    # its worker does not see the worker exit first.
    reached = {each.pid for _, each in processes_of(member, part) if send_signal(each, number)}
    if part in (Part.ALL, Part.WORKER):
        # Skip process groups that were already signalled, because a second SIGTERM often forces an
        # exit.
        for group in _worker_groups(files, member) - reached:
            signal_group(group, number)


def run_stop_hook(member: MemberState, timeout_s: float) -> str:
    """Begin the member's handover and wait for it, as a pod's preStop hook does.

    Return why that failed, or "".
    """
    try:
        with closing(http.client.HTTPConnection(member.addresses.http, timeout=timeout_s)) as hook:
            hook.request("GET", "/wait-for-drain?begin=true")
            status = hook.getresponse().status
    except (OSError, http.client.HTTPException) as error:
        return str(error)
    return "" if status == http.HTTPStatus.OK else f"HTTP {status}"


def end_orphans(files: ClusterFiles, member: MemberState, deadline: float) -> None:
    """Wait until the deadline for the children of an exited worker, then kill those that remain."""
    while (groups := _worker_groups(files, member)) and time.monotonic() < deadline:
        time.sleep(_POLL_S)
    for group in groups:
        signal_group(group, signal.SIGKILL)


def _worker_groups(files: ClusterFiles, member: MemberState) -> set[int]:
    try:
        mark = files.worker_mark(member.name).read_bytes()
    # The member has no worker, or an older version started it without writing this file.
    except OSError:
        return set()
    return marked_groups(member.worker, mark) if member.worker and mark else set()
