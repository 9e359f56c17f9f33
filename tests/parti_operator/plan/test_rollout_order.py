"""The order in which clusters get rollout slots, and what waiting clusters report."""

from parti_operator.kube.cache import ClusterKey
from parti_operator.plan.model.rollout_order import (
    NOT_IN_ROLLOUT,
    Cluster,
    RolloutState,
    next_slots,
    slot_of,
)
from parti_operator.reconcile.fleet import Fleet

WAITS = RolloutState(waits=True)
BEGUN = RolloutState(begun=True)
A, B, C, D = (("shop", name) for name in "abcd")


def test_slots_are_granted_by_name_up_to_the_limit() -> None:
    assert next_slots({C: WAITS, B: WAITS, A: NOT_IN_ROLLOUT}, 1) == [B]
    assert next_slots({C: WAITS, B: BEGUN}, 1) == []
    assert next_slots({D: WAITS, C: WAITS, B: BEGUN}, 2) == [C]
    assert next_slots({A: WAITS}, 0) == []


def test_canaries_are_first_and_unready_clusters_last() -> None:
    unready, canary = RolloutState(waits=True, ready=False), RolloutState(waits=True, canary=True)
    assert next_slots({A: unready, B: WAITS, C: canary}, 3) == [C, B, A]
    unready_canary = RolloutState(waits=True, canary=True, ready=False)
    assert next_slots({A: WAITS, D: unready_canary}, 1) == [D], "a canary always goes first"


def test_a_slot_holder_keeps_it_and_knows_how_many_wait() -> None:
    rollouts = {A: BEGUN, B: WAITS, C: WAITS}
    made = slot_of(A, rollouts, [])
    assert (made.granted, made.behind) == (True, 2)
    assert not slot_of(B, rollouts, []).granted


def test_a_waiting_cluster_reports_only_stalled_holders() -> None:
    """The holder changes often, and each change would be written to every cluster."""
    assert slot_of(B, {A: BEGUN, B: WAITS}, []).waits_for == ""
    stalled = RolloutState(begun=True, stalled=True)
    rollouts = dict.fromkeys((A, B, C, D), stalled) | {("shop", "e"): WAITS}
    assert (
        slot_of(("shop", "e"), rollouts, []).waits_for
        == "held up by shop/a, shop/b, shop/c and 1 more"
    )
    assert "rolls.max is 0" in slot_of(B, {B: WAITS}, []).waits_for


class Woken(list[Cluster]):
    """A fleet of `count` clusters, and the list of clusters that it has woken."""

    def __init__(self, count: int) -> None:
        super().__init__()
        self.count = count
        self.fleet = Fleet(rolls_max=1, count=lambda: self.count, wake=self.append)

    def update(self, cluster: Cluster, rollout: RolloutState) -> None:
        self.fleet.update(ClusterKey(*cluster), rollout)

    def granted(self, cluster: Cluster) -> bool:
        return self.fleet.slot(ClusterKey(*cluster)).granted


def test_no_slot_is_granted_before_every_cluster_was_observed() -> None:
    """Any of them may hold a slot that the previous operator process granted."""
    woken = Woken(3)
    woken.update(B, WAITS)
    woken.update(C, WAITS)
    assert (woken, woken.granted(B)) == ([], False)
    woken.update(A, BEGUN)
    assert (woken, woken.granted(B)) == ([], False)
    woken.update(A, NOT_IN_ROLLOUT)
    assert (woken, woken.granted(B), woken.granted(C)) == ([B], True, False)


def test_a_cluster_whose_first_pass_fails_is_not_waited_for() -> None:
    woken = Woken(2)
    woken.update(B, WAITS)
    woken.fleet.report_failure(ClusterKey(*A))
    assert woken == [B]
    woken.update(B, BEGUN)
    woken.fleet.report_failure(ClusterKey(*B))
    woken.update(A, WAITS)
    assert not woken.granted(A), "a failed pass does not free the slot"


def test_deleting_the_holder_frees_its_slot() -> None:
    woken = Woken(2)
    woken.update(A, BEGUN)
    woken.update(B, WAITS)
    woken.count = 1
    woken.fleet.forget(ClusterKey(*A))
    assert woken == [B]
