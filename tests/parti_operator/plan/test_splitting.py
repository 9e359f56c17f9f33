"""When a change of `spec.partitions` starts a split, and how the status reports it."""

from dataclasses import replace
from typing import Any

import pytest

from parti_operator import names
from parti_operator.actions import RaiseLevel, Split
from parti_operator.admin_messages import cluster_view
from parti_operator.observed import Observed
from parti_operator.plan import plan
from parti_operator.plan.model.cluster_state import ClusterState
from parti_operator.plan.settings.splitting import plan_splitting
from parti_proto import admin_pb2
from tests.parti_operator.plan.observations import NOW_MS, UID, member, pod
from tests.parti_operator.plan.split_observations import wanting, with_view


def reasons(seen: Observed) -> dict[str, str]:
    return {row["type"]: row["reason"] for row in plan(seen, NOW_MS).status["conditions"]}


def test_a_multiple_is_a_split_and_changes_no_child() -> None:
    assert plan(wanting(256), NOW_MS).actions == (Split(256),)
    reported = reasons(wanting(256))
    assert (reported["Progressing"], reported["Degraded"]) == ("Splitting", "AsExpected")


def test_a_young_cluster_does_not_wait_an_hour_for_its_level() -> None:
    assert plan(with_view(wanting(256), level=1), NOW_MS).actions == (RaiseLevel(),)


@pytest.mark.parametrize(("value", "force"), [("256", True), ("128", False)])
def test_force_split_applies_only_to_the_count_that_it_names(value: str, *, force: bool) -> None:
    seen = wanting(256, annotations={names.FORCE_SPLIT_ANNOTATION: value})
    assert plan(seen, NOW_MS).actions == (Split(256, force=force),)


def unread() -> Observed:
    seen = wanting(256)
    assert seen.stateful_set is not None
    return replace(seen, stateful_set=replace(seen.stateful_set, update_revision=""))


NOT_NOW = {
    "a cached observation": wanting(256, live=False),
    "paused": wanting(256, {"paused": True}),
    "other pods in the same edit": wanting(256, {"sidecar": {"logLevel": "debug"}}),
    "a template that its controller has not seen": unread(),
    "a roll": wanting(256, pods=(pod(0), pod(1), pod(2, revision="old"))),
    "fewer pods": wanting(256, {"replicas": 2}),
    "a worker is away": wanting(256, members=[member(0), member(1), member(2, ready=False)]),
    "no multiple": wanting(96),
}


@pytest.mark.parametrize("case", NOT_NOW)
def test_no_split_starts_unless_the_cluster_is_at_rest(case: str) -> None:
    actions = plan(NOT_NOW[case], NOW_MS).actions
    assert not any(isinstance(action, Split | RaiseLevel) for action in actions)


def test_the_status_follows_a_split_and_the_next_one_waits() -> None:
    reported = admin_pb2.Status(
        partitions=256, former_partitions=[16, 64], partitions_unsplit=10, partitions_revoking=4
    )
    counts = cluster_view(reported, admin_pb2.ListMembersReply()).partitions
    made = plan(with_view(wanting(512), partitions=counts), NOW_MS)
    assert made.actions == ()
    assert made.status["split"].items() >= {"from": 64, "to": 256, "remaining": 10}.items()
    assert made.status["partitions"] == {"total": 256, "owned": 222, "moving": 4, "unowned": 0}


@pytest.mark.parametrize(("to", "emitted"), [(64, ["SplitCompleted"]), (128, [])])
def test_split_completed_is_reported_unless_the_split_was_cancelled(
    to: int, emitted: list[str]
) -> None:
    made = plan(wanting(64, status={"clusterID": UID, "split": {"to": to}}), NOW_MS)
    assert "split" not in made.status
    assert [event.reason for event in made.events] == emitted


def test_retained_disks_are_split_only_after_the_spec_has_matched_their_count() -> None:
    def kept(partitions: int, status: Any) -> Observed:
        return with_view(
            wanting(partitions, status=status, claims=(), sidecars={}), cluster_id="former"
        )

    first = {"clusterID": "former"}
    assert reasons(kept(128, first))["Degraded"] == "PartitionsDiffer"
    assert plan_splitting(ClusterState(kept(128, first), NOW_MS)).actions == ()
    named = plan(kept(64, first), NOW_MS).status
    assert plan_splitting(ClusterState(kept(128, named), NOW_MS)).actions == (Split(128),)
