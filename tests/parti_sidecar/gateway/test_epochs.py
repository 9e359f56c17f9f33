"""When the gateway starts and releases an epoch."""

import pytest

from parti_gateway.control import Closed, Revoke, Start
from parti_gateway.origin.table import Table
from parti_shard.state_machine.commands import Announce, Cause, ExpireSession
from parti_shard.state_machine.history import Change, PartitionChange
from parti_shard.state_machine.policy import Policy
from parti_shard.state_machine.table_state import Phase, TableState
from parti_sidecar.config.settings import GatewaySettings
from parti_sidecar.gateway.epochs import EXPIRY_MARGIN_MS, Epochs, Stage, follows_a_release
from parti_sidecar.gateway.service import table_rows
from tests.parti_shard.state_machine.table_steps import do, grant, owned_table, release, revoke

HOOKS = {"gateway_partitions_path": "/partitions"}
NOW, HANDOVER_MS = 100_000, 10_000


def assigned(*, was_released: bool = True, **settings):
    epochs = Epochs(GatewaySettings(**settings))
    epochs.assign(7, 3, NOW, was_released=was_released)
    return epochs, epochs.owned[7, 3]


@pytest.mark.parametrize(
    ("save_ms", "used_ms", "waits_ms"),
    [(500, NOW, 500), (500, NOW - 200, 300), (500, NOW - 500, 0), (500, 0, 0), (0, NOW, 0)],
)
def test_the_release_follows_the_last_connection_by_the_save_time(save_ms, used_ms, waits_ms):
    epochs, owned = assigned(gateway_save_ms=save_ms)
    epochs.revoke(owned, NOW, HANDOVER_MS)
    assert epochs.orders == [Start(7, 3), Revoke(7, 3, NOW, NOW + 5_000, NOW + 9_250 - save_ms)]
    assert not epochs.report.released
    epochs.closed(Closed(7, 3, used_ms), NOW)
    epochs.tick(NOW + waits_ms - 1)
    assert bool(epochs.report.released) == (not waits_ms)
    epochs.tick(NOW + waits_ms)
    assert epochs.report.released == [(7, 3)]


@pytest.mark.parametrize("hooks", [{}, HOOKS])
@pytest.mark.parametrize(
    ("within_ms", "until_ms", "closed_ms", "saves_ms"),
    [
        (None, 5_000, 0, 1_250),
        (HANDOVER_MS, 5_000, 0, 1_250),
        (HANDOVER_MS, 5_000, 5_000, 1_250),
        (6_250, 5_000, 5_000, 1_000),
        (5_600, 4_350, 0, 1_250),
        (5_600, 4_350, 4_850, 500),
    ],
)
def test_the_default_save_time_takes_no_time_from_responses_or_the_delete(
    hooks, within_ms, until_ms, closed_ms, saves_ms
):
    epochs, owned = assigned(**hooks)
    if hooks:
        epochs.hook_ended(owned, "")
    epochs.revoke(owned, NOW, within_ms)
    assert epochs.orders[-1].until_ms == NOW + until_ms
    epochs.closed(Closed(7, 3, NOW + closed_ms), NOW + closed_ms)
    for waited_ms in range(0, saves_ms + 1, 10):
        assert not epochs.report.released, waited_ms
        epochs.tick(NOW + closed_ms + waited_ms)
        if hooks and waited_ms == 500:
            assert owned.stage is Stage.DELETING
            epochs.hook_ended(owned, "")
    epochs.tick(NOW + closed_ms + saves_ms)
    assert epochs.report.released == [(7, 3)]


@pytest.mark.parametrize(("count", "shortest_ms"), [(16, 1_250), (192, 1_250), (512, 500)])
def test_a_drain_shortens_the_default_save_time_only_to_finish_in_time(count, shortest_ms):
    epochs, now_ms, saves_ms = Epochs(GatewaySettings()), NOW, []
    for partition in range(count):
        epochs.assign(partition, 1, NOW, was_released=True)
    epochs.drain(NOW + 20_000, 16)
    while moving := list(epochs.owned.values())[:16]:
        closed_ms = now_ms = now_ms + 50
        for owned in moving:
            epochs.revoke(owned, now_ms, HANDOVER_MS)
            epochs.closed(Closed(owned.partition, 1, now_ms), now_ms)
        while moving[-1].stage is not Stage.OVER:
            now_ms += 50
            epochs.tick(now_ms)
        saves_ms.append(now_ms - closed_ms)
    assert min(saves_ms) == shortest_ms
    assert now_ms < NOW + 18_000


def test_the_default_save_time_also_holds_if_the_gateway_process_hangs():
    epochs, owned = assigned()
    epochs.revoke(owned, NOW, HANDOVER_MS)
    assert epochs.tick(NOW + HANDOVER_MS - 1_250 - 100)


@pytest.mark.parametrize("is_revoked", [False, True])
@pytest.mark.parametrize(("given", "save_ms"), [({}, 500), ({"gateway_save_ms": 1_250}, 1_250)])
def test_after_an_expiry_no_member_serves_until_the_former_server_has_saved(
    is_revoked, given, save_ms
):
    epochs, owned = assigned(was_released=False, **given)
    if is_revoked:
        epochs.revoke(owned, NOW, HANDOVER_MS)
    epochs.tick(NOW + save_ms + EXPIRY_MARGIN_MS - 1)
    assert epochs.orders == epochs.report.released == []
    epochs.tick(NOW + save_ms + EXPIRY_MARGIN_MS)
    assert (epochs.report.released if is_revoked else epochs.report.started) == [(7, 3)]


@pytest.mark.parametrize("within_ms", [HANDOVER_MS, 5_600, 400])
def test_a_missing_confirmation_is_overdue_before_the_router_releases_the_epoch(within_ms):
    epochs, owned = assigned()
    epochs.revoke(owned, NOW, within_ms)
    assert not epochs.tick(epochs.orders[-1].until_ms + 400)
    assert epochs.tick(NOW + within_ms - 100)
    assert not epochs.report.released


@pytest.mark.parametrize("save_ms", [0, 500, 4_000])
def test_the_server_has_its_save_time_also_if_the_gateway_process_hangs(save_ms):
    epochs, owned = assigned(gateway_save_ms=save_ms)
    epochs.revoke(owned, NOW, HANDOVER_MS)
    assert epochs.orders[-1].until_ms == NOW + 5_000
    assert epochs.tick(NOW + HANDOVER_MS - save_ms - 100)


@pytest.mark.parametrize(
    ("settings", "within_ms", "drain_ms", "until_ms"),
    [
        ({}, HANDOVER_MS, None, 8_000),
        ({}, 60_000, None, 58_000),
        ({"gateway_finish_ms": 6_000}, HANDOVER_MS, None, 8_000),
        ({"gateway_save_ms": 3_000}, HANDOVER_MS, None, 6_250),
        ({}, HANDOVER_MS, 20_000, 8_000),
        ({}, HANDOVER_MS, 7_000, 2_250),
        ({"gateway_finish_ms": 4_000}, HANDOVER_MS, None, None),
        ({}, None, None, None),
    ],
)
def test_requests_get_what_the_save_and_a_drain_leave_of_the_handover(
    settings, within_ms, drain_ms, until_ms
):
    epochs, owned = assigned(**settings)
    if drain_ms:
        epochs.drain(NOW + drain_ms, 16)
    epochs.revoke(owned, NOW, within_ms)
    assert epochs.orders[-1].requests_until_ms == (NOW + until_ms if until_ms else 0)
    assert not epochs.tick(NOW + (until_ms or 0) + 400), "the confirmation is not overdue"


def test_the_finish_time_counts_from_the_announcement():
    epochs, owned = assigned()
    owned.announced_ms = NOW
    epochs.revoke(owned, NOW + 5_000, HANDOVER_MS)
    assert epochs.orders[-1].since_ms == NOW


def test_the_hooks_enclose_all_requests():
    epochs, owned = assigned(gateway_save_ms=500, **HOOKS)
    assert (owned.stage, epochs.hooks, epochs.orders) == (Stage.PUTTING, [owned], [])
    epochs.hook_ended(owned, "")
    assert epochs.report.started == [(7, 3)]
    epochs.revoke(owned, NOW, HANDOVER_MS)
    epochs.closed(Closed(7, 3, NOW), NOW)
    assert len(epochs.hooks) == 1
    epochs.tick(NOW + 500)
    assert (owned.stage, len(epochs.hooks), epochs.report.released) == (Stage.DELETING, 2, [])
    epochs.hook_ended(owned, "")
    assert epochs.report.released == [(7, 3)]


def test_a_failed_put_gives_the_partition_up():
    epochs, owned = assigned(**HOOKS)
    epochs.hook_ended(owned, "PUT: HTTP 500")
    assert (epochs.orders, epochs.report.errors) == ([], {7: "PUT: HTTP 500"})
    assert epochs.report.released == [(7, 3)]


def test_an_epoch_that_is_revoked_during_its_put_never_starts():
    epochs, owned = assigned(**HOOKS)
    epochs.revoke(owned, NOW, HANDOVER_MS)
    epochs.hook_ended(owned, "")
    assert (owned.stage, epochs.orders) == (Stage.DELETING, [])


def test_a_cancelled_epoch_is_reset_at_once_and_gets_no_delete():
    epochs, owned = assigned(**HOOKS)
    epochs.hook_ended(owned, "")
    epochs.cancel(owned, NOW)
    assert (epochs.orders[-1], epochs.report.released) == (Revoke(7, 3, 0, 0), [])
    epochs.closed(Closed(7, 3, NOW), NOW)
    assert (epochs.report.released, epochs.hooks) == ([(7, 3)], [owned])


@pytest.mark.parametrize("beginning", [revoke(0, 1, 2), Announce(0, 1, 2, Cause.DRAIN)])
@pytest.mark.parametrize(
    ("endings", "waits"),
    [
        ([], False),
        ([release(0, 1, 1)], False),
        ([ExpireSession(1)], True),
    ],
)
def test_only_a_move_that_ends_without_a_release_makes_the_new_owner_wait(
    beginning, endings, waits
):
    table = owned_table()
    for command in (beginning, *endings, grant(0, 1, 2, 2)):
        assert do(table, command).ok
    assert follows_a_release(table, 0) != waits


def split_table(before: int, after: int) -> TableState:
    table = TableState("test", after, Policy(), 3_000)
    table.splits.counts = [before]
    table.splits.begin(after)
    return table


@pytest.mark.parametrize("ending", list(Change))
def test_a_partition_and_its_new_child_know_how_the_previous_epoch_ended(ending):
    def change(kind: Change, epoch: int) -> PartitionChange:
        return PartitionChange(0, 0, kind, 1, epoch, Cause.SPLIT)

    table = split_table(1, 2)
    table.epoch[0], table.history[0] = 1, (change(Change.GRANTED, 1),)
    assert follows_a_release(table, 0)
    table.splits.divide(0, 2)
    table.epoch = [2, 2]
    table.history[0] += (change(ending, 1), change(Change.GRANTED, 2))
    table.history[1] = (change(Change.GRANTED, 2),)
    was_released = ending in (Change.REVOKED, Change.RELEASED)
    assert [follows_a_release(table, each) for each in (0, 1)] == [was_released] * 2


def test_the_gateway_finds_the_same_partition_as_messages_do_during_a_split():
    table, copy = split_table(4, 12), Table()
    table.splits.divide(1, 5)
    table.owner, table.epoch = [9] * 12, list(range(100, 112))
    table.phase = [Phase.REVOKING] + [Phase.OWNED] * 11
    copy.apply(table_rows(table, range(12)))
    for key in (b"%d" % number for number in range(200)):
        partition = table.partition_of(key)
        assert copy.find(key) == (partition, 9 if partition else 0, 100 + partition)
