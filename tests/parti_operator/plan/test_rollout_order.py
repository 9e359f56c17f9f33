"""Tables of the turns: who is next, who waits for whom."""

from __future__ import annotations

from parti_operator.kube.cache import ClusterKey
from parti_operator.plan.rollout_order import OUTSIDE, Cluster, Place, next_turns, turn_of
from parti_operator.reconcile.fleet import Fleet

WAITS = Place(waits=True)
BEGUN = Place(begun=True)
A, B, C, D = (("shop", name) for name in "abcd")


def test_turns_go_by_name_and_one_at_a_time() -> None:
    assert next_turns({C: WAITS, B: WAITS, A: OUTSIDE}, 1) == [B]
    assert next_turns({C: WAITS, B: BEGUN}, 1) == []
    assert next_turns({D: WAITS, C: WAITS, B: BEGUN}, 2) == [C]
    assert next_turns({A: WAITS}, 0) == []


def test_canaries_are_first_and_who_is_not_ready_is_last() -> None:
    ill, canary = Place(waits=True, ready=False), Place(waits=True, canary=True)
    assert next_turns({A: ill, B: WAITS, C: canary}, 3) == [C, B, A]
    ill_canary = Place(waits=True, canary=True, ready=False)
    assert next_turns({A: WAITS, D: ill_canary}, 1) == [D], "nobody passes a canary"


def test_who_has_begun_goes_on_and_knows_who_waits() -> None:
    places = {A: BEGUN, B: WAITS, C: WAITS}
    made = turn_of(A, places, [])
    assert (made.granted, made.behind) == (True, 2)
    assert not turn_of(B, places, []).granted


def test_a_cluster_is_told_only_what_holds_it_up() -> None:
    """Whose turn it is changes all the time, and each change would be written to every cluster."""
    assert turn_of(B, {A: BEGUN, B: WAITS}, []).waits_for == ""
    stalled = Place(begun=True, stalled=True)
    places = dict.fromkeys((A, B, C, D), stalled) | {("shop", "e"): WAITS}
    assert (
        turn_of(("shop", "e"), places, []).waits_for
        == "held up by shop/a, shop/b, shop/c and 1 more"
    )
    assert "rolls.max is 0" in turn_of(B, {B: WAITS}, []).waits_for


class Woken(list[Cluster]):
    """A fleet of so many clusters, and whom it wakes."""

    def __init__(self, count: int) -> None:
        super().__init__()
        self.count = count
        self.fleet = Fleet(rolls_max=1, count=lambda: self.count, wake=self.append)

    def tell(self, cluster: Cluster, place: Place) -> None:
        self.fleet.tell(ClusterKey(*cluster), place)

    def granted(self, cluster: Cluster) -> bool:
        return self.fleet.turn(ClusterKey(*cluster)).granted


def test_no_turn_is_given_before_every_cluster_was_looked_at() -> None:
    """One of them may be in the middle of its turn, which the operator before had given."""
    woken = Woken(3)
    woken.tell(B, WAITS)
    woken.tell(C, WAITS)
    assert (woken, woken.granted(B)) == ([], False)
    woken.tell(A, BEGUN)
    assert (woken, woken.granted(B)) == ([], False)
    woken.tell(A, OUTSIDE)
    assert (woken, woken.granted(B), woken.granted(C)) == ([B], True, False)


def test_a_cluster_that_cannot_be_looked_at_is_not_waited_for() -> None:
    woken = Woken(2)
    woken.tell(B, WAITS)
    woken.fleet.tell_nothing(ClusterKey(*A))
    assert woken == [B]
    woken.tell(B, BEGUN)
    woken.fleet.tell_nothing(ClusterKey(*B))
    woken.tell(A, WAITS)
    assert not woken.granted(A), "a pass that failed does not end a turn"


def test_the_next_turn_comes_when_the_cluster_before_is_deleted() -> None:
    woken = Woken(2)
    woken.tell(A, BEGUN)
    woken.tell(B, WAITS)
    woken.count = 1
    woken.fleet.forget(ClusterKey(*A))
    assert woken == [B]
