"""Locks, verifies and loads the data directory, and performs pending recovery steps.

The directory is wiped if its member was removed and the settings ask to rejoin. It is also wiped if
its member never joined a cluster, because its id may have been cloned with a machine image, or a
bootstrap may have been interrupted. A pending force-new-quorum order is executed here.
"""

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
from parti_sidecar.membership.home_namespace import record_namespace
from parti_sidecar.process.address_file import forget_addresses
from parti_sidecar.storage.base import ForeignIdentity, Identity, Storage, StoredState
from parti_sidecar.storage.sqlite import SqliteStorage

_log = logging.getLogger(__name__)


def open_storage(config: SidecarConfig, force_new_quorum: str = "") -> tuple[Storage, StoredState]:
    """Lock, verify and load the storage; `force_new_quorum` names a cluster to recover alone."""
    new_id = _new_member_id()
    storage, stored = _open(config, new_id)
    try:
        reason = _reason_to_wipe(config, stored, new_id)
        if reason:
            event(
                _log, f"{reason}, starting as a new member", id=f"{stored.identity.member_id:016x}"
            )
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
                # Delete the refused forced-quorum order, or every later start would fail on it.
                remove_order(config.data_dir)
                raise
            record_namespace(config)
            remove_order(config.data_dir)
            storage.close()
            storage, stored = _open(config, new_id)
    except BaseException:
        storage.close()
        raise
    return storage, stored


def note_removal(config: SidecarConfig) -> None:
    """Record on disk that this member was removed, so that a restart does not contact the
    cluster.
    """
    storage, stored = _open(config, _new_member_id())
    with closing(storage):
        storage.set_identity(replace(stored.identity, removed=True))


def _reason_to_wipe(config: SidecarConfig, stored: StoredState, new_id: MemberId) -> str:
    """Return the reason to wipe the stored state, or "" to keep it."""
    identity = stored.identity
    rejoins = config.rejoin_after_removal or config.role is Role.SENDER
    # A member configured to bootstrap would not rejoin, but create a second cluster.
    if identity.removed and rejoins and not config.bootstrap:
        return "was removed"
    if not identity.cluster_id and identity.member_id != new_id:
        return "had not become a member of a cluster"
    return ""


def _new_member_id() -> MemberId:
    return MemberId(secrets.randbits(63) + 1)


def _open(config: SidecarConfig, new_id: MemberId) -> tuple[SqliteStorage, StoredState]:
    """Open and load the storage; an empty directory is initialized with `new_id`."""
    storage = SqliteStorage(config.data_dir, new_id)
    try:
        return storage, storage.load()
    except BaseException:
        storage.close()
        raise


def _check_cluster(stored: Identity, asked: str) -> None:
    if asked and stored.cluster_id not in ("", asked):
        raise ForeignIdentity(stored, Identity(asked, stored.member_id))
