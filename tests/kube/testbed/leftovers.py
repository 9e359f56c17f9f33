"""Take down clusters, including those whose owner died without cleaning up.

Only what a cluster's state file names is touched: processes by pid and start time, and cgroups with
our prefix and the cluster's id.
"""

import os
import shutil
import signal
from contextlib import suppress
from pathlib import Path

from tests.kube.testbed import cgroups, forwarder, host, layout, machines
from tests.kube.testbed.commands import say
from tests.kube.testbed.state import ClusterState, load, locked

_CONTENT = ("machines", "pki", "conf")
_FILES = ("kubeconfig", "forwarder.log", "cluster.json", "cluster.new")


def is_leftover(state: ClusterState) -> bool:
    """Return whether the cluster's owner has died. A cluster without an owner is kept."""
    return state.owner is not None and not state.owner.alive


def remove_leftovers() -> list[Path]:
    """Take down the clusters of dead runs and return their work folders."""
    removed = []
    with locked(layout.RUNNING / "leftovers.lock", machines.STOP_DEADLINE_S * 2):
        for note in sorted(layout.RUNNING.glob("*.json")):
            state = load(note.read_text())
            if is_leftover(state):
                say(f"removing what a dead run left in {state.workdir}")
                take_down(state)
                removed.append(state.workdir)
    return removed


def take_down(state: ClusterState, *, keep: bool = False) -> None:
    """Stop what a cluster started and nothing else; `keep` leaves data and logs."""
    forwarder.stop(state)
    for machine in state.machines:
        if machine.init is None:
            # The owner died after starting the machine but before recording it.
            for pid in cgroups.members(state.group(machine)):
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
    machines.stop(state, state.machines)
    cgroups.remove(state.ident)
    state.note.unlink(missing_ok=True)
    host.restore_settings()
    if not keep:
        _remove_data(state.workdir)


def _remove_data(workdir: Path) -> None:
    shutil.rmtree(layout.Folders(workdir).volumes, ignore_errors=True)
    with suppress(OSError):  # a link, if they were elsewhere
        (workdir / layout.VOLUMES).unlink()
    for part in _CONTENT:
        shutil.rmtree(workdir / part, ignore_errors=True)
    for part in _FILES:
        (workdir / part).unlink(missing_ok=True)
    with suppress(OSError):  # it holds other files
        workdir.rmdir()
