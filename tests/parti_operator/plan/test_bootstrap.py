"""The bootstrap's three steps, and the conflicts that stop it."""

from typing import Any

import pytest

from parti_operator.actions import Bootstrap
from parti_operator.names import CLUSTER_ID_LABEL
from parti_operator.observed import SidecarSeen, SidecarState
from parti_operator.plan.membership.bootstrap import Bootstrapping, plan_bootstrap
from tests.parti_operator.plan.observations import UID, blank, claim, pod, sidecar, state

RECORD = {"pod": "orders-0", "podUID": "pod-0", "claimUID": "claim-0"}
BLANK = {f"orders-{ordinal}": blank(ordinal) for ordinal in range(3)}


def begin(status: dict[str, Any] | None = None, **changes: Any) -> Bootstrapping:
    fields = {"view": False, "sidecars": BLANK, **changes}
    return plan_bootstrap(state(status=status or {}, **fields))


def test_the_first_pass_only_records_the_pod() -> None:
    made = begin()
    assert made.record == RECORD
    assert not made.actions


def test_the_recorded_pod_is_bootstrapped() -> None:
    made = begin({"bootstrap": RECORD})
    (action,) = made.actions
    assert isinstance(action, Bootstrap)
    assert (action.pod, action.pod_uid, action.cluster_id) == ("orders-0", "pod-0", UID)
    assert (action.partitions, action.lease_ttl_ms) == (64, 2_000)


def test_all_pods_must_answer_and_be_blank() -> None:
    incomplete = dict(list(BLANK.items())[:2])
    assert begin(sidecars=incomplete).record is None
    assert "orders-2" in begin(sidecars=incomplete).waits_for
    assert begin(pods=(pod(0), pod(1))).record is None
    assert begin(pods=(pod(0), pod(1), pod(2, deleting=True))).record is None
    assert not begin({"bootstrap": RECORD}, sidecars=incomplete).actions


HAVE_STATE = {
    "a cluster": blank(2, cluster_id=UID),
    "a member whose table has not arrived": blank(2, member_id=7),
    "a removed one": blank(2, state=SidecarState.REMOVED),
    "an unknown state": blank(2, state=SidecarState.OTHER),
}


@pytest.mark.parametrize("reported", HAVE_STATE.values(), ids=HAVE_STATE.keys())
def test_a_sidecar_that_may_have_state_is_not_blank(reported: SidecarSeen) -> None:
    made = begin({"bootstrap": RECORD}, sidecars=BLANK | {"orders-2": reported})
    assert not made.actions
    assert begin(sidecars=BLANK | {"orders-2": reported}).record is None


def test_an_observed_cluster_is_recorded_and_never_bootstrapped_again() -> None:
    made = begin(sidecars=BLANK | {"orders-1": sidecar(1)})
    assert made.cluster_id == UID
    assert not made.actions
    made = begin({"clusterID": UID, "bootstrap": RECORD}, sidecars=BLANK, pods=(pod(0), pod(1)))
    assert not made.actions
    assert made.cluster_id == UID


def test_a_new_pod_on_the_recorded_disk_is_bootstrapped() -> None:
    pods = (pod(0, uid="later"), pod(1), pod(2))
    made = begin({"bootstrap": RECORD}, pods=pods)
    assert [action.pod_uid for action in made.actions] == ["later"]


def test_a_replaced_disk_refuses_the_bootstrap() -> None:
    claims = (claim(0, uid="later"), claim(1), claim(2))
    made = begin({"bootstrap": RECORD}, claims=claims)
    assert made.refused
    assert not made.actions


def test_an_ephemeral_disk_is_identified_by_its_pod() -> None:
    record = {**RECORD, "claimUID": ""}
    spec = {"storage": {"ephemeral": True}}
    assert begin({"bootstrap": record}, spec=spec, claims=()).actions
    pods = (pod(0, uid="later"), pod(1), pod(2))
    made = begin({"bootstrap": record}, spec=spec, claims=(), pods=pods)
    assert made.refused
    assert not made.actions


def test_a_disk_of_another_cluster_refuses_the_bootstrap() -> None:
    made = begin(sidecars=BLANK | {"orders-1": sidecar(1, cluster_id="another")})
    assert "another" in made.refused
    assert made.record is None


def test_retained_disks_determine_the_cluster_id() -> None:
    claims = tuple(claim(ordinal, cluster_id="earlier") for ordinal in range(3))
    made = begin(claims=claims, sidecars={"orders-1": sidecar(1, cluster_id="earlier")})
    assert made.cluster_id == "earlier"


def test_all_retained_disks_are_checked_before_a_bootstrap() -> None:
    """Disks that the smaller cluster does not use would rejoin when it scales up."""
    made = begin(claims=tuple(claim(ordinal, cluster_id="earlier") for ordinal in range(5)))
    assert made.record is None
    assert "orders-3" in made.waits_for


def test_disks_being_deleted_do_not_determine_the_cluster_id() -> None:
    former = tuple(claim(ordinal, cluster_id="former", deleting=True) for ordinal in range(3))
    assert state(status={}, claims=former).cluster_id == UID
    assert state(status={}, claims=(claim(0, cluster_id="kept"), *former[1:])).cluster_id == "kept"


def test_disks_of_two_clusters_refuse_the_bootstrap() -> None:
    made = begin(claims=(claim(0), claim(1, cluster_id="earlier"), claim(2)))
    assert "earlier" in made.refused


def test_when_all_disks_are_blank_again_the_cluster_is_gone() -> None:
    assert begin({"clusterID": UID}).refused
    assert not begin({"clusterID": UID}, have=4).refused  # one more may still have state
    incomplete = dict(list(BLANK.items())[:2])
    assert not begin({"clusterID": UID}, sidecars=incomplete).refused


def test_empty_claims_of_an_earlier_cluster_get_a_fresh_id_once_all_have_answered() -> None:
    claims = tuple(claim(ordinal, cluster_id="earlier") for ordinal in range(3))
    made = begin(claims=claims)
    assert [action.labels[CLUSTER_ID_LABEL] for action in made.actions] == [UID] * 3
    assert made.record is None
    assert not begin(claims=claims, sidecars=dict(list(BLANK.items())[:2])).actions
    assert not begin(claims=(*claims, claim(3, cluster_id="earlier"))).actions


def test_pods_that_are_configured_for_another_id_are_not_recorded() -> None:
    made = begin(pods=(pod(0, config_hash="earlier"), pod(1), pod(2)))
    assert made.record is None
    assert "orders-0" in made.waits_for
