"""Crash-safe initialization and wiping of a data directory.

The database is built as `creating.db` and renamed as the last step, so a crash leaves the directory
either complete or recognizably unfinished. Files without either database therefore belong to a
member that lost its database, or to another program, and are never treated as blank.

The directory of a removed or never-joined member is given up by the reverse rename, after which it
counts as unfinished.
"""

import os
from pathlib import Path

from parti_raft.types import NO_MEMBER, MemberId
from parti_sidecar.storage.base import CorruptState, Identity, StorageError
from parti_sidecar.storage.database import DATABASE_NAME, create_database
from parti_sidecar.storage.files import StepHook, os_errors, sync_dir, sync_parents
from parti_sidecar.storage.lock import LOCK_NAME
from parti_sidecar.storage.snapshots import SnapshotFiles
from parti_sidecar.storage.witness import WITNESS_NAME, create_witness

PEER_IPS_NAME = "peer-ips.json"  # where other members were last seen
ROUTES_NAME = "gateway-routes.json"  # the gateway's routes at the previous start
_CREATING_NAME = "creating.db"
# The name prefixes of the files that hold a member's state.
_MEMBER_FILES = (DATABASE_NAME, WITNESS_NAME, "snapshot")
# Entries that hold no member state; ext file systems have "lost+found" in their root.
_NOT_OURS = frozenset({LOCK_NAME, PEER_IPS_NAME, ROUTES_NAME, "lost+found"})


def ensure_member(data_dir: Path, new_member_id: MemberId, step_hook: StepHook) -> None:
    """Initialize a blank or unfinished directory for a new member; leave an existing one alone."""
    if new_member_id == NO_MEMBER:
        raise ValueError("a member id is not zero")
    with os_errors("creating the member"):
        if (data_dir / DATABASE_NAME).exists():
            return
        if (data_dir / _CREATING_NAME).exists():
            _empty_unfinished(data_dir, step_hook)
        else:
            _refuse_unless_blank(data_dir)
        identity = Identity(cluster_id="", member_id=new_member_id)
        sync_parents(data_dir)
        creating = data_dir / _CREATING_NAME
        create_database(creating, identity, step_hook)
        sync_dir(data_dir)
        step_hook("database-ready")
        create_witness(data_dir / WITNESS_NAME, identity)
        sync_dir(data_dir)
        step_hook("witness-created")
        creating.rename(data_dir / DATABASE_NAME)
        step_hook("member-named")
        sync_dir(data_dir)
        step_hook("member-created")


def give_up(data_dir: Path, step_hook: StepHook) -> None:
    """Mark the closed database as unfinished, so that `ensure_member` wipes the directory."""
    with os_errors("giving up the directory"):
        (data_dir / DATABASE_NAME).rename(data_dir / _CREATING_NAME)
        step_hook("database-given-up")
        sync_dir(data_dir)
        step_hook("member-given-up")


def _refuse_unless_blank(data_dir: Path) -> None:
    found = sorted(path.name for path in data_dir.iterdir() if path.name not in _NOT_OURS)
    if found and not any(name.startswith(_MEMBER_FILES) for name in found):
        text = f"data directory {data_dir} holds other files, such as {found[0]}"
        raise StorageError(f"{text}: use an empty directory")
    if found:
        raise CorruptState(f"{DATABASE_NAME} is missing beside {', '.join(found)}")


def _empty_unfinished(data_dir: Path, step_hook: StepHook) -> None:
    """Remove the member's files, and leave unrelated files alone."""
    for name in (_CREATING_NAME, DATABASE_NAME):
        for path in data_dir.glob(f"{name}-*"):
            path.unlink()
    SnapshotFiles(data_dir, step_hook).remove_others(None)
    (data_dir / WITNESS_NAME).unlink(missing_ok=True)
    sync_dir(data_dir)
    step_hook("unfinished-emptied")
    # Keep the name `creating.db`; without it, a crash here would look like a lost database.
    os.truncate(data_dir / _CREATING_NAME, 0)
    step_hook("unfinished-removed")
