"""Lets a release simulate small clusters, and keeps what they stored.

`PYTHONPATH=TREE PYTHON tests/released/record_clusters.py ARCHIVE`, with the files and the
interpreter of that release. The archive gets a data directory of each cluster, written by the
release's own storage, with a snapshot, the log after it, and beside it the digest of the state that
they lead to.
"""

import hashlib
import sys
import tarfile
from collections.abc import Sequence
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final
from unittest.mock import patch

from parti_raft.confchange import ConfChange, encode_conf_change
from parti_raft.replica.entry_batch import pack_commands
from parti_raft.types import ConfState, Entry, EntryType, HardState, LogIndex, Snapshot, Term
from parti_shard.ids import NO_MEMBER, MemberId
from parti_sidecar.storage.base import Identity, WriteBatch
from parti_sidecar.storage.sqlite import SqliteStorage
from tests.sim import run
from tests.sim.raft_checks import Canon
from tests.support.memory_storage import MemoryStorage

CLUSTERS: Final = 60
ENTRIES_MAX: Final = 400  # longer logs hold more of the same
SNAPSHOT_AT: Final = 100  # entries, of every second cluster; the others keep the first one
TERM: Final = Term(1)


class Recorder:
    """Wraps the state machine of the simulation's canonical log, and records the applied
    entries.
    """

    def __init__(self, canon: Canon, first: Snapshot) -> None:
        self._machine = canon.machine
        self.cluster = canon.table.cluster_id
        self._conf = first.conf_state
        self._end = LogIndex(first.index + ENTRIES_MAX)
        self.snapshots = [first]
        self.entries: list[Entry] = []
        self.digest = ""

    def apply(self, index: LogIndex, commands: Sequence[bytes]) -> Sequence[object]:
        values = self._machine.apply(index, commands)
        self._note(index, EntryType.NORMAL, pack_commands(commands) if commands else b"")
        return values

    def configured(self, index: LogIndex, change: ConfChange, conf: ConfState) -> None:
        self._machine.configured(index, change, conf)
        self._conf = conf
        self._note(index, *encode_conf_change(change))

    def _note(self, index: LogIndex, kind: EntryType, data: bytes) -> None:
        if index > self._end:
            return
        self.entries.append(Entry(TERM, index, kind, data))
        state = self._machine.snapshot()
        self.digest = hashlib.sha256(state).hexdigest()
        if len(self.entries) == SNAPSHOT_AT:
            self.snapshots.append(Snapshot(index, TERM, self._conf, state))


class RecordedSimulation(run.Simulation):
    """A simulated cluster; `recorder` is that of the last one."""

    recorder: Recorder

    def _found(self) -> Canon:
        canon = super()._found()
        storage = MemoryStorage(self.machines[0].disk, MemberId(1))
        storage.load()
        RecordedSimulation.recorder = Recorder(canon, storage.read_snapshot())
        storage.close()
        canon.machine = RecordedSimulation.recorder  # type: ignore[assignment]
        return canon


def store(folder: Path, snapshot: Snapshot, entries: Sequence[Entry], cluster: str) -> None:
    """Write a data directory as a member of that release."""
    member = snapshot.conf_state.voters[0]
    storage = SqliteStorage(folder, member)
    storage.load()
    storage.write(WriteBatch(HardState(TERM, NO_MEMBER, snapshot.index), snapshot=snapshot))
    storage.set_identity(Identity(cluster, member))
    storage.write(WriteBatch(HardState(TERM, NO_MEMBER, entries[-1].index), entries))
    storage.maintain(idle=True)
    storage.close()


def record(folder: Path, clusters: int = CLUSTERS) -> None:
    """Simulate clusters, and store each in a folder of its own."""
    for seed in range(clusters):
        with patch.object(run, "Simulation", RecordedSimulation):
            result = run.run_seed(seed)
        assert not result.error, f"seed {seed}: {result.error}"
        recorder = RecordedSimulation.recorder
        snapshot = recorder.snapshots[-1 if seed % 2 else 0]
        entries = [entry for entry in recorder.entries if entry.index > snapshot.index]
        place = folder / f"{seed:02}"
        store(place / "data", snapshot, entries, recorder.cluster)
        (place / "digest").write_text(recorder.digest)


if __name__ == "__main__":
    with TemporaryDirectory() as made, tarfile.open(sys.argv[1], "w:xz", preset=9) as packed:
        record(Path(made))
        packed.add(made, "")
