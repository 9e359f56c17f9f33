"""The recovery steps that run when a data directory is opened."""

from dataclasses import replace
from pathlib import Path

import pytest

from parti_raft.types import MemberId
from parti_shard.state_machine.commands import NewMember
from parti_shard.state_machine.policy import Policy
from parti_shard.state_machine.table import Table
from parti_sidecar.config.settings import SidecarConfig
from parti_sidecar.membership.forced_quorum import Order, OrderRefusedError, read_order, write_order
from parti_sidecar.membership.initial_state import founded, joined
from parti_sidecar.process.open_data_dir import open_storage
from parti_sidecar.process.sidecar import SOCKETS
from parti_sidecar.storage.base import Identity, StoredState
from parti_sidecar.storage.sqlite import SqliteStorage

ME = MemberId(7)


@pytest.fixture
def config(tmp_path: Path) -> SidecarConfig:
    return SidecarConfig(data_dir=tmp_path, name="me", join=("127.0.0.1:1",))


def opened(config: SidecarConfig) -> StoredState:
    storage, stored = open_storage(config)
    storage.close()
    return stored


def removed(config: SidecarConfig) -> None:
    storage = SqliteStorage(config.data_dir, ME)
    storage.load()
    storage.set_identity(Identity("c", ME, removed=True))
    storage.close()


def test_after_an_interrupted_bootstrap_a_member_can_join_or_bootstrap_again(
    config: SidecarConfig,
) -> None:
    """All members of a StatefulSet have `join` names, including the one that is bootstrapped."""
    storage = SqliteStorage(config.data_dir, ME, free_space_floor_bytes=0)
    founder = NewMember(ME, "me", "host")
    founded(storage, storage.load(), Table.initial("c", 4, Policy(), founder), founder)
    storage.close()
    stored = opened(config)
    assert stored.identity.cluster_id == ""
    assert joined(stored).snapshot.index == 0
    assert joined(opened(config)).snapshot.index == 0


def test_an_id_that_never_joined_is_not_kept(config: SidecarConfig) -> None:
    """It may be in the image of other machines, too."""
    first, second = opened(config).identity, opened(config).identity
    assert first.cluster_id == second.cluster_id == ""
    assert first.member_id != second.member_id


def test_a_member_that_never_joined_restarts_despite_leftover_files(
    config: SidecarConfig,
) -> None:
    """With TLS, the process leaves a directory of sockets."""
    opened(config)
    (config.data_dir / SOCKETS).mkdir()
    assert opened(config).identity.cluster_id == ""


def test_a_removed_members_pending_order_does_not_block_the_start(
    config: SidecarConfig,
) -> None:
    removed(config)
    write_order(config.data_dir, Order("c", 1))
    assert opened(config).identity == Identity("c", ME, removed=True)
    reopened = opened(replace(config, rejoin_after_removal=True))
    assert reopened.identity.cluster_id == ""
    assert read_order(config.data_dir) is None


@pytest.mark.parametrize("by_flag", [True, False])
def test_a_refused_order_does_not_block_later_starts(
    config: SidecarConfig, *, by_flag: bool
) -> None:
    """An admitted member without a table cannot be the survivor, but it can still start."""
    storage = SqliteStorage(config.data_dir, ME)
    storage.load()
    storage.set_identity(Identity("c", ME))
    storage.close()
    if not by_flag:
        write_order(config.data_dir, Order("c", 1))
    with pytest.raises(OrderRefusedError, match="not in its cluster"):
        open_storage(config, "c" if by_flag else "")
    assert opened(config).identity == Identity("c", ME)


def test_a_removed_bootstrap_member_does_not_create_a_second_cluster(config: SidecarConfig) -> None:
    """Without `join`, starting as a new member would bootstrap again under the same cluster id."""
    removed(config)
    founder = replace(config, join=(), bootstrap=True, cluster_id="c", rejoin_after_removal=True)
    assert opened(founder).identity == Identity("c", ME, removed=True)
