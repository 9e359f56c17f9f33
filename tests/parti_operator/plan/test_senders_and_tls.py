"""A cluster makes no change of TLS mode that would lock out its senders."""

from dataclasses import replace

import pytest

from parti_operator.children import children
from parti_operator.observed import ChildKey, SecretSeen, SidecarTls, TlsSeen
from parti_operator.plan.model.cluster_state import ClusterState
from parti_operator.plan.rollout.encryption import Encryption, plan_encryption
from tests.parti_operator.plan.observations import NOW_MS, observed


def loaded(mode: str, trusted: str = "ca") -> SidecarTls:
    return SidecarTls(mode, "certificate", trusted)


def step(mode: str, sender: SidecarTls | None, *, enabled: bool = True) -> Encryption:
    seen = observed(spec={"tls": {"enabled": enabled}})
    assert seen.view is not None
    made = children(seen.cluster, replicas=3, tls_mode=mode)
    seen = replace(
        seen,
        children={ChildKey(each["kind"], each["metadata"]["name"]): each for each in made},
        sidecars={name: replace(each, tls=loaded(mode)) for name, each in seen.sidecars.items()},
        view=replace(seen.view, senders_tls={"web-1": sender}),
        tls=TlsSeen(
            ("ca",), SecretSeen("orders-tls"), SecretSeen("orders-admin"), mounted="orders-tls"
        ),
    )
    return plan_encryption(ClusterState(seen, NOW_MS))


@pytest.mark.parametrize("sender", [None, loaded("accept", trusted="another")])
def test_senders_without_the_certificate_are_named_and_waited_for(
    sender: SidecarTls | None,
) -> None:
    held = step("accept", sender)
    assert (held.mode, held.reason) == ("accept", "SendersWithoutCertificate")
    assert "web-1" in held.message


def test_each_mode_change_waits_until_senders_have_loaded_the_last_one() -> None:
    assert step("accept", loaded("accept")).mode == "prefer"
    assert step("prefer", loaded("accept")).mode == "prefer"
    assert step("prefer", loaded("require"), enabled=False).mode == "prefer"
    assert step("prefer", loaded("prefer"), enabled=False).mode == "accept"
