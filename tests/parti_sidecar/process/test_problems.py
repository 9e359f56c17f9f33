"""When a member reports that its calls fail, or that it or the cluster lacks workers."""

from types import SimpleNamespace

import pytest

from parti_shard.messages.context import RouterStats
from parti_shard.messages.recent_calls import RecentCalls
from parti_shard.protocol.suspects import Activity, Suspect
from parti_shard.state_machine.commands import ExpireSession, Intent, SetIntent
from parti_sidecar.process.problems import (
    CALLS_WINDOW_S,
    DEMAND_MS,
    Demand,
    failing_calls,
    problems_of_worker,
)
from tests.parti_shard.state_machine.table_steps import (
    do,
    grant,
    new_table,
    opening,
    owned_table,
    raised,
)


@pytest.mark.parametrize(
    ("calls", "failed", "inconclusive", "said"),
    [
        (0, 0, 0, ""),
        (2, 2, 0, ""),
        (3, 3, 0, "over 1 %"),
        (300, 3, 0, ""),
        (299, 3, 0, "over 1 %"),
        (2, 0, 2, ""),
        (10, 0, 5, ""),
        (10, 1, 5, "most calls"),
    ],
)
def test_calls_fail_above_a_number_and_a_share_until_the_window_has_passed(
    calls, failed, inconclusive, said
) -> None:
    recent = RecentCalls()
    recent.add_answers(calls, 100_000)
    recent.add_failures(failed, [])
    recent.add_inconclusive(inconclusive)
    for after_s in (1, CALLS_WINDOW_S):
        text = failing_calls(recent, 100_000 + after_s * 1000)
        assert (text.startswith(said), bool(text)) == (True, bool(said))
    assert failing_calls(recent, 101_000 + CALLS_WINDOW_S * 1000) == ""


def member_of(table, me=1, *, attached=False, items=(), suspects=(), **stats):
    router = SimpleNamespace(stats=RouterStats(**stats), worker_attached=attached)
    router.suspects = lambda _now_ms: suspects
    store = SimpleNamespace(page=lambda *_: SimpleNamespace(items=items))
    return SimpleNamespace(table=table, me=me, router=router, store=store)


def kinds(member, demand=None, now_ms=1):
    found = problems_of_worker(member, demand or Demand(has_server=False), now_ms)
    return [kind for kind, *_ in found]


@pytest.mark.parametrize("use", [{"accepted": 1}, {"items": ["a"]}, {"workers_attached": 1}])
def test_a_cluster_that_never_served_is_unserved_if_it_is_used_for_more_than_its_store(use):
    assert kinds(member_of(new_table())) == []
    assert kinds(member_of(new_table(), **use)) == ["no worker", "no owner"]
    assert kinds(member_of(new_table()), Demand(has_server=True)) == ["no worker", "no owner"]


def test_a_stray_message_counts_only_for_a_while_after_it_has_ended():
    member, demand = member_of(new_table(), accepted=1, parked_messages=1), Demand(has_server=False)
    assert kinds(member, demand, 0) == kinds(member, demand, DEMAND_MS) != []
    member.router.stats.parked_messages = 0
    assert kinds(member, demand, 2 * DEMAND_MS - 1)
    assert not kinds(member, demand, 2 * DEMAND_MS)


def test_a_restarted_member_misses_its_worker_unless_it_never_had_one_or_only_routes():
    table = raised(owned_table())
    assert do(table, opening(1, 1, 9, level=table.level)).ok
    assert do(table, grant(0, 1, 2, 2)).ok
    assert kinds(member_of(table)) == ["no worker"]
    assert kinds(member_of(table, attached=True)) == []
    assert kinds(member_of(raised(owned_table()), me=2)) == []
    assert do(table, opening(1, 3, 10, level=table.level, router_only=True)).ok
    assert kinds(member_of(table)) == []


def test_a_drain_is_a_problem_only_while_no_partition_has_an_owner():
    table = owned_table()
    assert do(table, SetIntent(2, Intent.DRAIN)).ok
    assert kinds(member_of(table, me=2, attached=True)) == []
    assert do(table, ExpireSession(1)).ok
    assert kinds(member_of(table, me=2, attached=True)) == ["drained", "no owner"]


@pytest.mark.parametrize("is_confined", [False, True])
def test_a_suspect_is_a_problem_only_once_it_is_confined(is_confined):
    suspect = Suspect(37, Activity.LOADING, 2, 0, is_confined)
    member = member_of(owned_table(), attached=True, suspects=[suspect])
    assert kinds(member) == ["partition confined"] * is_confined
