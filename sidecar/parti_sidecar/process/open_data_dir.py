"""Opens the data directory: locked, verified, with what was left to be done before anything runs.

A removed member's directory is given up here if the settings want that, and in any case one whose
member never was of a cluster. Its id may be in a machine's image from which others were made, too,
and a founding that was cut short may be asked for again. An
order to go on without the quorum is carried out here.
"""

from __future__ import annotations

import logging
import secrets
from contextlib import closing

from msgspec.structs import replace

from parti_common.logs import event
from parti_raft.types import MemberId
from parti_sidecar.config.settings import Role, SidecarConfig
from parti_sidecar.membership.forced_quorum import (
    OrderRefusedError,
    execute_order,
    next_order,
    read_order,
    remove_order,
    write_order,
)
from parti_sidecar.process.address_file import forget_addresses
from parti_sidecar.storage.base import ForeignIdentity, Identity, Storage, StoredState
from parti_sidecar.storage.sqlite import SqliteStorage

_log = logging.getLogger(__name__)


def open_storage(config: SidecarConfig, force_new_quorum: str = "") -> tuple[Storage, StoredState]:
    """Lock, verify and load; `force_new_quorum` is the cluster of which to be the only voter."""
    new_id = _new_member_id()
    storage, stored = _open(config, new_id)
    try:
        useless = _why_useless(config, stored, new_id)
        if useless:
            event(_log, f"{useless}, begins anew", id=f"{stored.identity.member_id:016x}")
            forget_addresses(config.data_dir)
            remove_order(config.data_dir)
            storage.give_up()
            storage, stored = _open(config, new_id)
        _check_cluster(stored.identity, config.cluster_id)
        if force_new_quorum:
            write_order(config.data_dir, next_order(stored.identity, force_new_quorum))
        order = read_order(config.data_dir)
        if order is not None and not stored.identity.removed:
            try:
                execute_order(storage, stored, order)
            except OrderRefusedError:
                remove_order(config.data_dir)  # or it would be refused at every start
                raise
            remove_order(config.data_dir)
            storage.close()
            storage, stored = _open(config, new_id)
    except BaseException:
        storage.close()
        raise
    return storage, stored


def note_removal(config: SidecarConfig) -> None:
    """Write it down, so that the next start does not ask its former cluster again."""
    storage, stored = _open(config, _new_member_id())
    with closing(storage):
        storage.set_identity(replace(stored.identity, removed=True))


def _why_useless(config: SidecarConfig, stored: StoredState, new_id: MemberId) -> str:
    """Why nobody needs what is stored; empty if somebody may."""
    identity = stored.identity
    rejoins = config.rejoin_after_removal or config.role is Role.SENDER
    # Who is set to bootstrap would not join anew, but found a second cluster.
    if identity.removed and rejoins and not config.bootstrap:
        return "was removed"
    if not identity.cluster_id and identity.member_id != new_id:
        return "had not become a member of a cluster"
    return ""


def _new_member_id() -> MemberId:
    return MemberId(secrets.randbits(63) + 1)


def _open(config: SidecarConfig, new_id: MemberId) -> tuple[SqliteStorage, StoredState]:
    """Open it; a blank directory becomes that of a member with the new id."""
    storage = SqliteStorage(config.data_dir, new_id)
    try:
        return storage, storage.load()
    except BaseException:
        storage.close()
        raise


def _check_cluster(stored: Identity, asked: str) -> None:
    if asked and stored.cluster_id not in ("", asked):
        raise ForeignIdentity(stored, Identity(asked, stored.member_id))
