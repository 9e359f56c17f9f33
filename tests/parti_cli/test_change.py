"""Commands that change the cluster: the requests that they send, and what they wait for."""

from collections.abc import Callable
from typing import Any

import pytest
from click.testing import Result

from parti_proto import admin_pb2
from tests.parti_cli.fakes import M1, M2, M3, FakeCluster

Run = Callable[..., Result]
RunJson = Callable[..., Any]


def asked(cluster: FakeCluster, kind: type) -> list[Any]:
    return [request for request in cluster.asked if isinstance(request, kind)]


def test_drain_waits_until_the_member_owns_nothing(run: Run, cluster: FakeCluster) -> None:
    result = run("drain", "m2")
    assert result.exit_code == 0
    (intent,) = asked(cluster, admin_pb2.SetIntentRequest)
    assert (intent.member_id, intent.intent) == (M2, admin_pb2.INTENT_DRAIN)
    assert result.stderr.splitlines() == ["m2 owns 3 partitions", "m2 owns 0 partitions"]


@pytest.mark.parametrize("command", ["drain", "remove"])
@pytest.mark.parametrize("flags", [(), ("--force",)])
def test_a_request_always_says_whether_it_is_forced(run, cluster, command, flags) -> None:
    assert run(command, "m2", "--no-wait", *flags).exit_code == 0
    (intent,) = asked(cluster, admin_pb2.SetIntentRequest)
    assert (intent.HasField("force"), intent.force) == (True, bool(flags))


def test_drain_with_no_wait_only_sets_the_intent(run_json: RunJson, cluster: FakeCluster) -> None:
    cluster.drained_after = 1_000
    document = run_json("drain", "m2", "--no-wait")
    assert document == {
        "member_id": f"{M2:016x}",
        "name": "m2",
        "intent": "drain",
        "partitions_owned": 3,
    }


def test_drain_that_times_out_fails_and_reports_its_progress(
    run: Run, cluster: FakeCluster
) -> None:
    cluster.drained_after = 1_000
    result = run("drain", "m2", "--wait-timeout", "0.1")
    assert result.exit_code == 1
    assert "m2 still owns 3 partitions" in result.stderr
    assert "parti plan" in result.stderr


def test_remove_waits_until_the_member_is_gone(run: Run, cluster: FakeCluster) -> None:
    assert run("remove", "m3").exit_code == 0
    assert [member.name for member in cluster.members] == ["m1", "m2"]


def test_remove_of_the_queried_member_succeeds_when_it_exits(
    run: Run, cluster: FakeCluster
) -> None:
    cluster.ends_without = M1
    result = run("remove", "m1")
    assert result.exit_code == 0, result.output
    assert "m1 accepted its removal" in result.stdout


def test_remove_fails_when_the_queried_member_is_lost_and_is_not_the_removed_one(
    run: Run, cluster: FakeCluster
) -> None:
    cluster.ends_without = M3
    assert run("remove", "m3").exit_code == 3


def test_remove_that_takes_too_long_fails(run: Run, cluster: FakeCluster) -> None:
    cluster.drained_after = 1_000
    result = run("remove", "m3", "--wait-timeout", "0.1")
    assert result.exit_code == 1
    assert "m3 is still a member" in result.stderr


@pytest.mark.parametrize(
    ("command", "intent"),
    [("cordon", admin_pb2.INTENT_CORDON), ("uncordon", admin_pb2.INTENT_NONE)],
)
def test_cordon_and_uncordon(
    run: Run, cluster: FakeCluster, command: str, intent: admin_pb2.Intent
) -> None:
    assert run(command, "m1").exit_code == 0
    (request,) = asked(cluster, admin_pb2.SetIntentRequest)
    assert (request.member_id, request.intent) == (M1, intent)


def test_move_pins_and_auto_unpins(run_json: RunJson, cluster: FakeCluster) -> None:
    assert run_json("move", "5", "m3")["pinned_to"] == f"{M3:016x}"
    assert run_json("move", "5", "auto")["pinned_to"] is None
    moves = asked(cluster, admin_pb2.MoveRequest)
    assert [(move.partition, move.to_member) for move in moves] == [(5, M3), (5, 0)]


@pytest.mark.parametrize(
    ("obstacle", "said"),
    [
        ("", "partition 5 moves to m2 and stays there\n"),
        ("has no worker", "is pinned to m2, but m2 has no worker"),
        (None, "is pinned to m2; `parti explain 5`"),
    ],
)
def test_move_promises_only_what_the_leader_has_confirmed(
    run: Run, run_json: RunJson, cluster: FakeCluster, obstacle: str | None, said: str
) -> None:
    cluster.move_reply = admin_pb2.MoveReply(obstacle=obstacle)
    assert said in run("move", "5", "m2").stdout
    assert run_json("move", "5", "m2")["obstacle"] == obstacle


@pytest.mark.parametrize(("arguments", "to"), [((), 0), (("m3",), M3)])
def test_transfer_leader(
    run: Run, cluster: FakeCluster, arguments: tuple[str, ...], to: int
) -> None:
    result = run("transfer-leader", *arguments)
    assert result.stdout == f"{'m3' if to else 'm2'} is the leader\n"
    (request,) = asked(cluster, admin_pb2.TransferLeaderRequest)
    assert request.to_member == to


@pytest.mark.parametrize("text", ["m1", str(M1), f"{M1:016x}", f"0x{M1:X}", "1111a"])
def test_a_member_is_found_by_name_id_or_id_prefix(
    run: Run, cluster: FakeCluster, text: str
) -> None:
    assert run("cordon", text).exit_code == 0
    (request,) = asked(cluster, admin_pb2.SetIntentRequest)
    assert request.member_id == M1


@pytest.mark.parametrize(
    ("text", "words"),
    [("m9", "no member is called 'm9'"), ("2222", "matches several members"), ("", "no member")],
)
def test_an_unknown_or_ambiguous_member_is_refused_and_nothing_changes(
    run: Run, cluster: FakeCluster, text: str, words: str
) -> None:
    result = run("drain", text)
    assert result.exit_code == 1
    assert words in result.stderr
    assert not asked(cluster, admin_pb2.SetIntentRequest)


def test_policy_set_changes_only_what_is_named(run_json: RunJson) -> None:
    document = run_json("policy", "set", "rebalance=off", "moves_in_flight_max=4")
    assert (document["rebalance"], document["moves_in_flight_max"]) == (False, 4)
    assert document["strategy"] == "balanced"
    assert run_json("policy", "get") == document


@pytest.mark.parametrize(
    "assignment", ["nonsense=1", "rebalance", "rebalance=perhaps", "voters_max=-1", "voters_max=x"]
)
def test_policy_set_refuses_invalid_assignments(
    run: Run, cluster: FakeCluster, assignment: str
) -> None:
    result = run("policy", "set", assignment)
    assert result.exit_code == 2
    assert not asked(cluster, admin_pb2.SetPolicyRequest)


def test_bootstrap_names_the_new_cluster(run_json: RunJson, cluster: FakeCluster) -> None:
    document = run_json("bootstrap", "--cluster-id", "shop", "--partitions", "128")
    assert document == {"cluster_id": "shop", "partitions": 128}
    (request,) = asked(cluster, admin_pb2.BootstrapRequest)
    assert not request.HasField("policy")


def test_level_shows_the_members_that_block_it(run: Run, run_json: RunJson) -> None:
    shown = run("level").stdout.splitlines()
    assert shown[:2] == ["level  1", "next   2, held back"]
    assert "m3" in shown[-1]
    assert "runs an older program" in shown[-1]
    assert run_json("level") == {
        "level": 1,
        "next_level": 2,
        "brings": ["something new"],
        "raised_in_ms": None,
        "held_by": [{"member_id": f"{M3:016x}", "name": "m3", "why": "runs an older program"}],
    }


def test_level_shows_the_time_until_it_is_raised(run: Run, cluster: FakeCluster) -> None:
    del cluster.level.held_by[:]
    assert run("level").stdout.splitlines()[1] == "next   2, in 59 min 30 s"
    cluster.level.raised_in_ms = 0
    assert run("level").stdout.splitlines()[1] == "next   2, now"
    cluster.level.next_level = 0
    assert run("level").stdout.splitlines()[1] == "next   none known to the leader's version"


def test_level_raise_raises_the_level(run: Run, run_json: RunJson, cluster: FakeCluster) -> None:
    assert run("level", "raise").stdout == "the cluster is at level 2\n"
    assert run_json("level", "raise") == {"level": 2}
    assert len(asked(cluster, admin_pb2.RaiseLevelRequest)) == 2
