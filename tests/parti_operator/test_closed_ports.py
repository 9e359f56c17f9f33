"""The Service and the NetworkPolicy expose no HTTP worker, and open nothing that was closed."""

import asyncio

import pytest

from parti_operator import names
from parti_operator.children import client_service, network_policy
from parti_operator.kube.api import NETWORK_POLICY, KubeError
from tests.parti_operator.backup_helpers import play, pod_uids
from tests.parti_operator.defaults import cluster_spec
from tests.parti_operator.network_policies import admits
from tests.parti_operator.rig import Rig

MEMBER, FRONTEND = names.selector_labels("orders"), {"app": "frontend"}
PORTS = [{"containerPort": 8080, "name": "worker"}, {"containerPort": 9090}]
TEMPLATE = {"spec": {"containers": [{"name": "app", "image": "shop:1", "ports": PORTS}]}}
ENTITIES = {"store": {"secretKeyRef": {"name": "database", "key": "url"}}}


def publishing(target):
    return {"service": {"ports": [{"name": "web", "port": 80, "targetPort": target}]}}


@pytest.mark.parametrize(
    ("spec", "exposed"),
    [
        ({}, False),
        (publishing(9090), False),
        (publishing(8080), True),
        (publishing("worker"), True),
        ({"entities": ENTITIES}, True),
    ],
)
def test_an_http_workers_port_is_exposed_only_on_request(spec, exposed):
    cluster = cluster_spec(template=TEMPLATE, http={"port": 8080}, **spec)
    targets = {port["targetPort"] for port in client_service(cluster)["spec"]["ports"]}
    policy = network_policy(cluster)
    assert bool(targets & {8080, "worker"}) == admits(policy, 8080, MEMBER) == exposed
    assert admits(policy, 9090)
    assert 9090 in targets or "service" in spec


def other_policy(selector, kinds=("Ingress",)):
    return {
        "apiVersion": NETWORK_POLICY.api_version,
        "kind": NETWORK_POLICY.name,
        "metadata": {"name": "team", "namespace": "shop"},
        "spec": {"podSelector": selector, "policyTypes": list(kinds)},
    }


def requiring(operator, *values):
    row = {"key": names.CLUSTER_LABEL, "operator": operator, "values": list(values)}
    return {"matchExpressions": [row]}


def own_admits(rig, port, labels=None):
    return admits(rig.kube.find(NETWORK_POLICY, "shop", "orders"), port, labels)


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    ("other", "restricts"),
    [
        (other_policy({}), True),
        (other_policy({"matchLabels": MEMBER}, ("Ingress", "Egress")), True),
        (other_policy(requiring("In", "orders")), True),
        (other_policy(requiring("Exists")), True),
        (other_policy(requiring("NotIn", "orders")), False),
        (other_policy({"matchLabels": FRONTEND}), False),
        (other_policy({}, ("Egress",)), False),
    ],
)
def test_the_policy_opens_no_port_of_the_application_while_another_restricts_it(other, restricts):
    rig, opened = Rig(), []

    def note(kind, written, _event):
        if kind == NETWORK_POLICY and written["metadata"]["name"] == "orders":
            opened.append(admits(written, 8080) or admits(written, 6379, MEMBER))

    async def script(_):
        rig.kube.on_write.append(note)
        rig.kube.put(other)
        rig.create(template=TEMPLATE, networkPolicy={"enabled": True})
        await rig.until(lambda: rig.is_settled(3), "ready")
        assert set(opened) == {not restricts}
        assert ("networkPolicy.from" in str(rig.status().get("warnings"))) == restricts
        assert own_admits(rig, names.PEER_PORT, MEMBER)
        assert own_admits(rig, names.HTTP_PORT)
        rig.kube.remove(NETWORK_POLICY, "shop", "team")
        await rig.until(lambda: own_admits(rig, 8080), "open", 120)

    play(rig, script)


@pytest.mark.slow
def test_a_later_policy_closes_the_ports_until_the_spec_names_their_clients():
    rig = Rig()

    async def script(_):
        rig.create(template=TEMPLATE, networkPolicy={"enabled": True})
        await rig.until(lambda: rig.is_settled(3), "ready")
        before = pod_uids(rig)
        rig.kube.put(other_policy({}))
        await rig.until(lambda: not own_admits(rig, 8080), "closed", 120)
        peers = [{"podSelector": {"matchLabels": FRONTEND}}]
        rig.change(networkPolicy={"enabled": True, "from": peers})
        await rig.until(lambda: rig.is_settled(3), "changed")
        assert (own_admits(rig, 8080, FRONTEND), own_admits(rig, 8080)) == (True, False)
        assert (rig.status().get("warnings"), pod_uids(rig)) == (None, before)

    play(rig, script)


@pytest.mark.slow_cases
@pytest.mark.parametrize("existed", [False, True])
def test_unknown_policies_neither_open_nor_close_a_port(existed):
    rig = Rig()

    def refuse_listing(call):
        if (call.verb, call.kind, call.namespace) == ("list", NETWORK_POLICY, "shop"):
            raise KubeError(503, "Unavailable", "try later")

    async def script():
        first = await rig.operator()
        rig.create(template=TEMPLATE, networkPolicy={"enabled": existed})
        await rig.until(lambda: rig.is_settled(3), "ready")
        await first.end()
        rig.kube.rules.append(refuse_listing)
        rig.change(networkPolicy={"enabled": True})
        second = await rig.operator()
        await asyncio.sleep(120)
        assert own_admits(rig, 8080) == existed
        assert "cannot check whether another NetworkPolicy" in str(rig.status()["warnings"])
        await second.end()

    rig.play(script)
