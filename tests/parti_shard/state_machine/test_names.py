"""Pins, and the record of who had a worker, follow a member's name to its new id."""

from itertools import permutations
from unittest.mock import MagicMock

import pytest
from msgspec.structs import replace

from parti_shard.errors import MalformedFrameError
from parti_shard.leader.explain import explain
from parti_shard.levels import NAMES_LEVEL
from parti_shard.state_machine.commands import ExpireSession, NewMember, Pin, Split
from parti_shard.state_machine.table import ABSENT_OWNERS_MAX, Table
from tests.parti_shard.state_machine.table_steps import (
    do,
    grant,
    member,
    opening,
    owned_table,
    raised,
)


def pinned(level: int = NAMES_LEVEL) -> Table:
    """Return a table whose partition 1 is pinned to the dead member 2."""
    table = raised(owned_table(), level)
    assert do(table, Pin(1, 2)).ok
    assert do(table, ExpireSession(2)).ok
    return table


def remove(table: Table, number: int = 2) -> None:
    assert table.member_removed(table.applied_index + 1, number).ok


def add_namesake(table: Table) -> None:
    table.member_added(table.applied_index + 1, NewMember(9, "a-2", "x"))


def copied(table: Table) -> Table:
    copy = Table.empty()
    copy.restore(table.snapshot())
    assert (copy.waiting_pins, copy.owner_names) == (table.waiting_pins, table.owner_names)
    return copy


@pytest.mark.parametrize("steps", [*permutations([remove, add_namesake])])
@pytest.mark.parametrize(("level", "pins"), [(NAMES_LEVEL, {1: 9}), (NAMES_LEVEL - 1, {})])
def test_a_pin_follows_the_name_from_its_level_on(steps, level, pins) -> None:
    table = pinned(level)
    for step in steps:
        step(table)
        table = copied(table)
    assert (table.pins, table.waiting_pins) == (pins, {})


def test_a_pin_to_the_former_namesake_passes_on_at_its_removal() -> None:
    add_namesake(table := pinned())
    assert do(table, Pin(3, 2)).ok
    remove(table)
    assert table.pins == {1: 9, 3: 9}


def test_a_waiting_pin_is_explained_and_goes_to_no_other_name() -> None:
    remove(table := pinned())
    table.member_added(table.applied_index, member(3))
    assert (table.pins, table.pinned_name(1), table.pinned_name(0)) == ({}, "a-2", "")
    coordinator = MagicMock(leading=False, **{"under_way.return_value": None})
    assert "pinned to a-2, and no member" in explain(table, coordinator, 1)
    assert do(table, replace(opening(3, 0, 1, level=NAMES_LEVEL), name="a-2")).ok
    assert table.pins == {1: 3}


@pytest.mark.parametrize(("target", "pins"), [(0, {}), (1, {1: 1})])
def test_a_waiting_pin_can_be_removed_or_replaced(target, pins) -> None:
    remove(table := pinned())
    assert do(table, Pin(1, target)).ok
    add_namesake(table)
    assert table.pins == pins


def test_children_without_a_pin_inherit_a_waiting_one() -> None:
    remove(table := pinned())
    for command in (Split(12), Pin(5, 1), grant(1, 0, 1, 1)):
        assert do(table, command).ok
    assert (table.pins, table.waiting_pins) == ({5: 1}, {1: "a-2", 9: "a-2"})


def test_a_snapshot_with_a_pin_of_an_unknown_partition_is_rejected() -> None:
    table = pinned()
    table.waiting_pins[4] = "a-7"
    with pytest.raises(MalformedFrameError, match="partition 4"):
        copied(table)


def test_the_names_of_owners_are_kept_and_those_of_absent_ones_are_bounded() -> None:
    assert copied(raised(owned_table(), NAMES_LEVEL - 1)).owner_names == set()
    table = raised(owned_table())
    assert table.owner_names == {"a-1"}
    for number in range(3, 6 + ABSENT_OWNERS_MAX):
        table.member_added(table.applied_index, member(number))
        session = do(table, opening(number, 0, 1, level=table.level)).value
        assert do(table, grant(1, table.epoch[1], number, session)).ok
        assert do(table, ExpireSession(session)).ok
        remove(table, number)
        assert {"a-1", f"a-{number}"} <= table.owner_names
        assert len(table.owner_names) <= 1 + ABSENT_OWNERS_MAX
