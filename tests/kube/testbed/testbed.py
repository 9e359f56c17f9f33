"""A real Kubernetes of several nodes on this machine, for tests and manual work.

`Testbed` keeps nothing in memory: each step reads the state from disk under a lock, so that several
processes can manage one cluster.
"""

import shutil
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import ClassVar

from tests.kube.testbed import (
    buildah,
    certificates,
    forwarder,
    host,
    hub,
    images,
    layout,
    leftovers,
    machines,
    network,
    node,
    programs,
)
from tests.kube.testbed.api import Api, first_objects
from tests.kube.testbed.commands import TestbedError, run, say, wait_for
from tests.kube.testbed.kubectl import Kubectl
from tests.kube.testbed.layout import HUB, Folders
from tests.kube.testbed.processes import own_name
from tests.kube.testbed.state import ClusterState, Machine, locked, read

API_DEADLINE_S = 90.0
NODE_DEADLINE_S = 90.0


class Testbed:
    """One cluster, identified by its work folder.

    A cluster belongs to the process that started it. Once that process has died, the next `up` of
    any cluster removes it. A `kept` cluster stays until `down`.
    """

    __test__: ClassVar[bool] = False  # the name would make pytest collect it

    def __init__(self, workdir: Path, *, kept: bool = False) -> None:
        self.workdir = workdir.resolve()
        self._kept = kept
        self._folders = Folders(self.workdir)

    # --- the whole cluster ---

    def up(self, nodes: int = 0, port: int = 0) -> None:
        """Start the cluster, or its stopped parts, and wait until it is ready.

        `nodes` 0 means the existing count, or three for a new cluster; `port` 0 means any free
        port.
        """
        if not 0 <= nodes <= layout.NODES_MAX:
            raise TestbedError(f"a testbed has 1 to {layout.NODES_MAX} nodes")
        host.check(self.workdir)
        host.install_packages()
        programs.build()
        leftovers.remove_leftovers()
        began = time.monotonic()
        with self._alone():
            state = read(self.workdir) or self._new_state(nodes or 3, port)
            if nodes and nodes != len(state.nodes):
                raise TestbedError(f"this cluster has {len(state.nodes)} nodes; `down` first")
            state.owner = None if self._kept else own_name()
            state.programs = programs.programs_folder()
            self._start(state)
            state.save()
        say(f"{len(state.nodes)} nodes ready after {time.monotonic() - began:.1f} s")

    def down(self, *, keep: bool = False) -> None:
        """Stop the cluster; `keep` leaves data and logs for another `up`."""
        with self._alone():
            state = read(self.workdir)
            if state is not None:
                leftovers.take_down(state, keep=keep)

    def power_cut(self) -> None:
        """Kill all machines at once; `up` restarts them with their stored data."""
        with self._changing() as state:
            machines.stop(state, state.machines)

    def stop_apiserver(self) -> None:
        """Kill the apiserver and keep it down; etcd and the controllers keep running."""
        with self._changing() as state:
            machines.hold(state, state.hub, hub.APISERVER)

    def start_apiserver(self) -> None:
        """Start the apiserver again and wait until it serves."""
        with self._changing() as state:
            machines.release(state, state.hub, hub.APISERVER)
            _wait_api(state)

    def restart_dns(self, *, caches: bool) -> None:
        """Start CoreDNS again, with or without its cache."""
        with self._changing() as state:
            settings = state.folders.settings
            (settings / "Corefile").write_text(hub.corefile(settings, caches=caches))
            machines.hold(state, state.hub, hub.DNS)
            machines.release(state, state.hub, hub.DNS)

    def status(self) -> ClusterState | None:
        """Return the cluster's state, or None if there is no cluster."""
        return read(self.workdir)

    # --- access to its parts ---

    @property
    def kubeconfig(self) -> Path:
        """The administrator's kubeconfig, for the host."""
        return self._folders.kubeconfig

    @property
    def kubectl(self) -> Kubectl:
        """The kubectl that belongs to this cluster."""
        return Kubectl(str(programs.programs_folder() / "kubectl"), self.kubeconfig)

    def node(self, name: str) -> Node:
        """Return the named node, for injecting faults."""
        self._state().machine(name)
        return Node(self, name)

    def exec(self, machine: str, *command: str) -> str:
        """Run a program inside a machine, where pod and Service addresses are reachable."""
        return run(self.exec_command(machine, *command))

    def exec_command(self, machine: str, *command: str) -> list[str]:
        """Return the command line that `exec` runs."""
        return [*machines.inside(self._state().machine(machine), "-p"), *command]

    def build_image(self, folder: Path, target: str, name: str) -> None:
        """Build a target of the folder's Dockerfile and load it on every running node."""
        buildah.build(folder, target, name)
        self.load_built([name])

    def load_built(self, names: Sequence[str]) -> None:
        """Load images that `buildah.build` made; layers they share travel once."""
        with tempfile.TemporaryDirectory(dir=layout.cache_folder()) as scratch:
            self.load_image(buildah.export(names, Path(scratch)))

    def load_image(self, archive: Path) -> None:
        """Load a docker or OCI archive on every running node."""
        if not archive.is_file():
            raise TestbedError(f"there is no archive {archive}")
        state = self._state()
        images.import_archive([node for node in state.nodes if node.alive], archive)

    def save_logs(self, folder: Path) -> None:
        """Copy every daemon's log to `folder`, for inspection after the cluster is gone."""
        for machine in self._state().machines:
            log = self._folders.log(machine.name).parent
            shutil.copytree(log, folder / machine.name, dirs_exist_ok=True)

    # --- internals ---

    def _new_state(self, nodes: int, port: int) -> ClusterState:
        numbers = range(1, nodes + 1)
        return ClusterState(
            workdir=self.workdir,
            port=port or forwarder.free_port(),
            programs=programs.programs_folder(),
            machines=[Machine(HUB, 0), *(Machine(f"node{number}", number) for number in numbers)],
        )

    def _start(self, state: ClusterState) -> None:
        state.save()  # first, so that everything started below can be cleaned up
        host.prepare_settings()
        certificates.make_all(state)
        if not state.hub.alive:
            # The nodes' links end in the hub's network namespace, so they are gone with it.
            forwarder.stop(state)
            machines.stop(state, state.machines)
            machines.launch(state, state.hub)
            network.wire_hub(state.hub)
            machines.name_daemons(state, state.hub, hub.hub_daemons(state))
        forwarder.start(state)
        fresh = [machine for machine in state.nodes if not machine.alive]
        for machine in fresh:
            node.start_node(state, machine)
        _wait_api(state)
        api = Api(state.folders.certificates, state.port)
        for path, body in first_objects():
            api.create(path, body)
        images.import_archive(fresh, images.pause_archive(state.programs))
        for machine in state.nodes:
            _wait_node(state, machine)

    def _state(self) -> ClusterState:
        state = read(self.workdir)
        if state is None:
            raise TestbedError(f"no cluster in {self.workdir}; make one with `up`")
        return state

    @contextmanager
    def _alone(self) -> Iterator[None]:
        with locked(layout.RUNNING / f"{layout.identity(self.workdir)}.lock"):
            yield

    @contextmanager
    def _changing(self) -> Iterator[ClusterState]:
        with self._alone():
            yield self._state()


class Node:
    """One node of a testbed, with methods that inject and undo faults."""

    def __init__(self, testbed: Testbed, name: str) -> None:
        self._testbed = testbed
        self.name = name

    def kill(self) -> None:
        """Kill all processes of the node, like a power cut; its disk stays."""
        with self._changing() as (state, machine):
            machines.stop(state, [machine])

    def start(self) -> None:
        """Start the node again."""
        with self._changing() as (state, machine):
            if not machine.alive:
                node.start_node(state, machine)

    def freeze(self) -> None:
        """Freeze the node's daemons and containers."""
        with self._changing() as (state, machine):
            machines.freeze(state, machine)

    def thaw(self) -> None:
        """Resume the frozen node."""
        with self._changing() as (state, machine):
            machines.thaw(state, machine)

    def cut(self) -> None:
        """Disconnect the node: its pods can reach only each other."""
        with self._changing() as (state, machine):
            network.set_cable(state, machine, connected=False)

    def heal(self) -> None:
        """Reconnect the node."""
        with self._changing() as (state, machine):
            network.set_cable(state, machine, connected=True)

    def ready(self) -> bool:
        """Return whether the node's Ready condition is True."""
        state = self._testbed._state()
        return Api(state.folders.certificates, state.port).node_ready(self.name)

    @contextmanager
    def _changing(self) -> Iterator[tuple[ClusterState, Machine]]:
        with self._testbed._changing() as state:
            yield state, state.machine(self.name)


def _wait_api(state: ClusterState) -> None:
    api = Api(state.folders.certificates, state.port)

    def ready() -> bool:
        state.must_live()
        return api.ready()

    wait_for(ready, API_DEADLINE_S, "the apiserver", seen=lambda: _log_tails(state, state.hub))


def _wait_node(state: ClusterState, machine: Machine) -> None:
    api = Api(state.folders.certificates, state.port)

    def ready() -> bool:
        state.must_live()
        return api.node_ready(machine.name)

    wait_for(ready, NODE_DEADLINE_S, machine.name, seen=lambda: _log_tails(state, machine))


def _log_tails(state: ClusterState, machine: Machine) -> str:
    """Return the last part of each of a machine's logs."""
    logs = sorted(state.folders.log(machine.name).parent.glob("*.log"))
    return "\n".join(f"{log.name}: {log.read_text(errors='replace')[-600:]}" for log in logs)
