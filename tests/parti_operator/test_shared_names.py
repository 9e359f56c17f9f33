"""The operator leaves other tools their Secrets, and opens the application only as far as asked."""

import asyncio
from unittest import mock

import pytest

from parti_operator import names
from parti_operator.children import network_policy
from parti_operator.kube.api import EVENT, SECRET
from parti_operator.spec import warnings
from tests.parti_operator.defaults import cluster_spec
from tests.parti_operator.encryption_helpers import (
    begun,
    mounted,
    public_certificate,
    secret,
    settled,
    uids,
    user_secret,
)
from tests.parti_operator.network_policies import admits
from tests.parti_operator.tls_harness import TlsRig

GATEWAY = {"port": 8080, "noStaleState": True, "routes": [{"path": "/{key}"}]}
INGRESS = {"app": "traefik"}


def secret_names(rig):
    return {each["metadata"]["name"] for each in rig.kube.all(SECRET, "shop")}


async def begun_before_0_7(rig):
    """Create a cluster whose Secret has the former name, and replace its operator."""
    with mock.patch.object(names, "tls_secret", names.former_tls_secret):
        await (await begun(rig)).end()
    await rig.operator()


@pytest.mark.slow
def test_a_cluster_keeps_the_name_of_its_secret_even_if_that_is_deleted():
    rig = TlsRig()

    async def script():
        await begun_before_0_7(rig)
        pods, before = uids(rig), rig.secret("orders-tls")
        rig.days = 61
        await rig.until(lambda: rig.secret("orders-tls") != before, "renewed")
        rig.kube.remove(SECRET, "shop", "orders-tls")
        rig.days = 62
        await asyncio.sleep(70)
        await settled(rig)
        assert (secret_names(rig), uids(rig)) == ({"orders-tls", "orders-admin"}, pods)

    rig.play(script)


@pytest.mark.slow_cases
@pytest.mark.parametrize("is_recreated", [False, True])
def test_pods_leave_an_overwritten_secret_without_a_step_to_plaintext(is_recreated):
    rig = TlsRig()

    async def script():
        await begun_before_0_7(rig)
        data = public_certificate()
        theirs = rig.kube.edit(SECRET, "shop", "orders-tls", {"data": data})
        if is_recreated:
            rig.kube.remove(SECRET, "shop", "orders-tls")
            theirs = rig.kube.put({**secret("orders-tls", {}), "data": data})
        await rig.until(lambda: mounted(rig) == {"orders-parti-tls"}, "moved")
        await settled(rig)
        assert rig.secret("orders-tls") == theirs
        assert (rig.harness.modes, rig.harness.apart) == (["require"], [])
        assert rig.harness.partitions_lost == 0
        assert "overwritten the Secret orders-tls" in str(list(rig.kube.all(EVENT)))

    rig.play(script)


@pytest.mark.slow
def test_another_tools_certificate_in_the_admin_secret_stays_and_is_reported():
    rig = TlsRig()

    async def script():
        await begun(rig)
        theirs = rig.kube.edit(SECRET, "shop", "orders-admin", {"data": user_secret()["data"]})
        rig.days = 61
        await rig.until(lambda: "orders-admin" in str(rig.status().get("warnings")), "reported")
        await asyncio.sleep(10)
        assert rig.secret("orders-admin") == theirs

    rig.play(script)


@pytest.mark.parametrize(
    ("given", "admitted"),
    [
        ({}, [True, True]),
        ({"from": [{"podSelector": {"matchLabels": INGRESS}}]}, [True, False]),
        ({"from": []}, [False, False]),
    ],
)
def test_the_policy_admits_only_the_named_peers_to_the_application(given, admitted):
    policy = network_policy(cluster_spec(gateway=GATEWAY, networkPolicy={"enabled": True, **given}))
    member = names.selector_labels("orders")
    for port in (names.GATEWAY_PORT, 9000):
        assert [admits(policy, port, labels) for labels in (INGRESS, {})] == admitted
        assert admits(policy, port, member)
    assert admits(policy, names.HTTP_PORT), "probes and scrapers"
    assert admits(policy, names.PEER_PORT, member)
    assert not any(admits(policy, port, INGRESS) for port in (8080, names.ADMIN_PORT))


def test_peers_without_a_policy_get_a_warning():
    [text] = warnings(cluster_spec(networkPolicy={"from": []}))
    assert "networkPolicy.enabled" in text
