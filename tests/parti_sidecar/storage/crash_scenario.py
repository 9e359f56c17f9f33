"""The writes during which tests crash the storage."""

from collections.abc import Callable
from pathlib import Path

from msgspec.structs import replace

from parti_raft.types import LogIndex
from parti_sidecar.storage.base import Identity, WriteBatch
from parti_sidecar.storage.sqlite import SqliteStorage
from tests.parti_sidecar.storage.helpers import (
    MEMBER,
    append,
    hard,
    snapshot,
)

IDENTITY = Identity("cluster", MEMBER)
WRITES = [
    append(1, 3, commit=0),
    append(4, 6, commit=3),
    append(5, 6, term=2, commit=3),  # cuts a row in its middle
    WriteBatch(snapshot=snapshot(3, data=b"local")),
    WriteBatch(compact_to=LogIndex(2)),
    append(7, 8, term=2, commit=6),
    replace(hard(3, 0, 20), snapshot=snapshot(20, 3, b"received")),  # discards the log
    append(21, 22, term=3, commit=21),
    WriteBatch(compact_to=LogIndex(20)),
]
MAINTAIN_AFTER = (1, 5, 8)  # so that the witness has claims to withdraw, and lags at times


def scenario(data_dir: Path, hook: Callable[[str], None], report: Callable[[bytes], None]) -> None:
    """Run a member from creation to close, and report one byte per acknowledged step."""
    clock = iter(range(0, 10**9, 10_000))
    storage = SqliteStorage(
        data_dir,
        MEMBER,
        free_space_floor_bytes=0,
        step_hook=hook,
        now_ms=lambda: next(clock),
    )
    storage.load()
    storage.set_identity(IDENTITY)
    report(b".")
    for at, batch in enumerate(WRITES):
        storage.write(batch)
        report(b".")
        if at in MAINTAIN_AFTER:
            storage.maintain(idle=True)
            storage._database.checkpoint()
    storage.close()
