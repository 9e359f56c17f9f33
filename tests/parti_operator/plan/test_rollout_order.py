"""Tables of the turns: who is next, who waits for whom."""

from __future__ import annotations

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


def test_turns_go_by_name_and_one_at_a_time() -> None:
    assert next_slots({C: WAITS, B: WAITS, A: NOT_IN_ROLLOUT}, 1) == [B]
    assert next_slots({C: WAITS, B: BEGUN}, 1) == []
    assert next_slots({D: WAITS, C: WAITS, B: BEGUN}, 2) == [C]
    assert next_slots({A: WAITS}, 0) == []


def test_canaries_are_first_and_who_is_not_ready_is_last() -> None:
    ill, canary = RolloutState(waits=True, ready=False), RolloutState(waits=True, canary=True)
    assert next_slots({A: ill, B: WAITS, C: canary}, 3) == [C, B, A]
    ill_canary = RolloutState(waits=True, canary=True, ready=False)
    assert next_slots({A: WAITS, D: ill_canary}, 1) == [D], "nobody passes a canary"


def test_who_has_begun_goes_on_and_knows_who_waits() -> None:
    rollouts = {A: BEGUN, B: WAITS, C: WAITS}
    made = slot_of(A, rollouts, [])
    assert (made.granted, made.behind) == (True, 2)
    assert not slot_of(B, rollouts, []).granted


def test_a_cluster_is_told_only_what_holds_it_up() -> None:
    """Whose turn it is changes all the time, and each change would be written to every cluster."""
    assert slot_of(B, {A: BEGUN, B: WAITS}, []).waits_for == ""
    stalled = RolloutState(begun=True, stalled=True)
    rollouts = dict.fromkeys((A, B, C, D), stalled) | {("shop", "e"): WAITS}
    assert (
        slot_of(("shop", "e"), rollouts, []).waits_for
        == "held up by shop/a, shop/b, shop/c and 1 more"
    )
    assert "rolls.max is 0" in slot_of(B, {B: WAITS}, []).waits_for


class Woken(list[Cluster]):
    """A fleet of so many clusters, and whom it wakes."""

    def __init__(self, count: int) -> None:
        super().__init__()
        self.count = count
        self.fleet = Fleet(rolls_max=1, count=lambda: self.count, wake=self.append)

    def update(self, cluster: Cluster, rollout: RolloutState) -> None:
        self.fleet.update(ClusterKey(*cluster), rollout)

    def granted(self, cluster: Cluster) -> bool:
        return self.fleet.slot(ClusterKey(*cluster)).granted


def test_no_turn_is_given_before_every_cluster_was_looked_at() -> None:
    """One of them may be in the middle of its turn, which the operator before had given."""
    woken = Woken(3)
    woken.update(B, WAITS)
    woken.update(C, WAITS)
    assert (woken, woken.granted(B)) == ([], False)
    woken.update(A, BEGUN)
    assert (woken, woken.granted(B)) == ([], False)
    woken.update(A, NOT_IN_ROLLOUT)
    assert (woken, woken.granted(B), woken.granted(C)) == ([B], True, False)


def test_a_cluster_that_cannot_be_looked_at_is_not_waited_for() -> None:
    woken = Woken(2)
    woken.update(B, WAITS)
    woken.fleet.report_failure(ClusterKey(*A))
    assert woken == [B]
    woken.update(B, BEGUN)
    woken.fleet.report_failure(ClusterKey(*B))
    woken.update(A, WAITS)
    assert not woken.granted(A), "a pass that failed does not end a turn"


def test_the_next_turn_comes_when_the_cluster_before_is_deleted() -> None:
    woken = Woken(2)
    woken.update(A, BEGUN)
    woken.update(B, WAITS)
    woken.count = 1
    woken.fleet.forget(ClusterKey(*A))
    assert woken == [B]
