"""Build partition tables, and apply commands to them."""

from typing import Any

from parti_shard.levels import NEWEST_LEVEL
from parti_shard.state_machine.commands import (
    Cause,
    Command,
    Grant,
    NewMember,
    OpenSession,
    Outcome,
    Raise,
    Release,
    Revoke,
    Split,
)
from parti_shard.state_machine.policy import Policy
from parti_shard.state_machine.table import Table


def new_table(partitions: int = 4, members: int = 2) -> Table:
    table = Table.initial("c", partitions, Policy(), member(1))
    for number in range(2, members + 1):
        table.member_added(table.applied_index, member(number))
    return table


def member(number: int) -> NewMember:
    return NewMember(number, f"a-{number}", f"host-{number}")  # type: ignore[arg-type]


def opening(number: int, previous: int, nonce: int, **more: Any) -> OpenSession:
    known: dict[str, Any] = {"member": number, "previous_session": previous, "nonce": nonce}
    return OpenSession(**known, name=f"a-{number}", address="x", **more)


def do(table: Table, command: Command) -> Outcome:
    outcome = table.apply(table.applied_index + 1, 1_000, command)  # type: ignore[arg-type]
    table.check_invariants()
    return outcome


def grant(partition: int, epoch: int, number: int, session: int) -> Grant:
    values: Any = (partition, epoch, number, session, Cause.ORPHAN)
    return Grant(*values)


def revoke(partition: int, epoch: int, target: int) -> Revoke:
    values: Any = (partition, epoch, target, Cause.DRAIN)
    return Revoke(*values)


def release(*values: Any) -> Release:
    return Release(*values)


def owned_table() -> Table:
    """Return a table where member 1 has session 1 and owns partition 0 under epoch 1."""
    table = new_table()
    assert do(table, opening(1, 0, 7)) == Outcome(value=1)
    assert do(table, opening(2, 0, 8)) == Outcome(value=2)
    assert do(table, grant(0, 0, 1, 1)).ok
    return table


def raised(table: Table, level: int = NEWEST_LEVEL) -> Table:
    while table.level < level:
        assert do(table, Raise(table.level + 1)).ok
    return table


def splitting() -> Table:
    """Four partitions on their way to twelve; partition 0 is owned under epoch 1."""
    table = owned_table()
    assert do(table, Raise(2)).ok
    assert do(table, Split(12)).ok
    return table


def regrant(table: Table, *partitions: int) -> None:
    for partition in partitions:
        assert do(table, grant(partition, table.epoch[partition], 2, 2)).ok
