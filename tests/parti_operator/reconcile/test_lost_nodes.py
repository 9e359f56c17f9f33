"""Lost nodes are verified live: the cache may lack a node, and a disk may outlive its node."""

from typing import Any

import pytest

from parti_operator.kube.api import NODE, VOLUME, KubeError
from parti_operator.observed import Observed
from parti_operator.reconcile.lost_nodes import NodeVerifier
from tests.parti_operator.memory_kube import MemoryKube
from tests.parti_operator.plan.observations import claim, observed, pod

HOSTNAME = "kubernetes.io/hostname"
ZONE = "topology.kubernetes.io/zone"


def _volume(*terms: dict[str, Any]) -> dict[str, Any]:
    """Return the PersistentVolume of orders-2 with these node affinity terms."""
    return {
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": {"name": "volume-2"},
        "spec": {"nodeAffinity": {"required": {"nodeSelectorTerms": list(terms)}}},
    }


def _term(key: str, *values: str, field: str = "matchExpressions") -> dict[str, Any]:
    return {field: [{"key": key, "operator": "In", "values": list(values)}]}


def _on_lost_node() -> Observed:
    """Return an observation in which the claim of orders-2 names a node that is not listed."""
    claims = (claim(0), claim(1), claim(2, node="former", volume="volume-2"))
    return observed(pods=(pod(0), pod(1), pod(2, node="")), claims=claims)


LOCAL = _term(HOSTNAME, "former")


@pytest.mark.parametrize(
    ("volume", "node"),
    [
        (_volume(LOCAL), "former"),
        (_volume(_term("metadata.name", "former", field="matchFields")), "former"),
        (_volume(_term(ZONE, "zone-1")), ""),
        (_volume(_term(HOSTNAME, "former", "node-5")), ""),
        (_volume(LOCAL, _term(ZONE, "zone-1")), ""),
        (_volume(), ""),
        (None, ""),
    ],
    ids=["local", "by field", "in the network", "two nodes", "or elsewhere", "anywhere", "unknown"],
)
async def test_only_a_local_disk_is_lost_with_its_node(
    volume: dict[str, Any] | None, node: str
) -> None:
    kube = MemoryKube()
    if volume is not None:
        kube.put(volume)
    verified = await NodeVerifier(kube).observe(_on_lost_node())
    assert [each.node for each in verified.claims] == ["node-0", "node-1", node]


def _node(name: str, host: str, *, in_service: bool = True) -> dict[str, Any]:
    taint = {"key": "node.kubernetes.io/out-of-service", "effect": "NoExecute"}
    return {
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {"name": name, "labels": {HOSTNAME: host}},
        "spec": {"taints": [] if in_service else [taint]},
    }


@pytest.mark.parametrize("selected", ["", "former"], ids=["made by hand", "made for a pod"])
@pytest.mark.parametrize(
    ("there", "lost"),
    [
        ([], True),
        ([_node("former", "host-7", in_service=False)], True),
        ([_node("former", "host-7")], False),
        ([_node("other", "host-8")], True),
    ],
    ids=["gone", "out of service", "there", "another"],
)
async def test_a_local_disk_is_known_by_the_hostname_in_its_affinity(
    selected: str, there: list[dict[str, Any]], *, lost: bool
) -> None:
    kube = MemoryKube()
    kube.put(_volume(_term(HOSTNAME, "host-7")))
    for node in there:
        kube.put(node)
    claims = (claim(0), claim(1), claim(2, node=selected, volume="volume-2"))
    seen = observed(pods=(pod(0), pod(1), pod(2, node="")), claims=claims)
    verified = await NodeVerifier(kube).observe(seen)
    assert verified.node_is_gone(verified.claims[2].node) is lost


async def test_volumes_of_scheduled_pods_are_not_read() -> None:
    kube = MemoryKube()
    claims = tuple(claim(ordinal, node="", volume="volume-2") for ordinal in range(3))
    await NodeVerifier(kube).observe(observed(claims=claims))
    assert kube.requests() == 0


async def test_a_node_missing_only_from_the_cache_is_not_gone() -> None:
    kube = MemoryKube()
    kube.put({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "new"}})
    seen = observed(pods=(pod(0), pod(1, node="new"), pod(2, node="gone")))
    verified = await NodeVerifier(kube).observe(seen)
    assert seen.node_is_gone("new")
    assert not verified.node_is_gone("new")
    assert verified.node_is_gone("gone")


async def test_nodes_are_not_read_without_permission() -> None:
    seen = observed(nodes=None)
    kube = MemoryKube()
    kube.fail("get", NODE.plural, 403)
    assert await NodeVerifier(kube).observe(seen) is seen


@pytest.mark.parametrize(("plural", "status"), [(NODE.plural, 403), (VOLUME.plural, 500)])
async def test_a_failed_read_raises_instead_of_assuming_a_loss(plural: str, status: int) -> None:
    kube = MemoryKube()
    kube.fail("get", plural, status)
    with pytest.raises(KubeError):
        await NodeVerifier(kube).observe(_on_lost_node())


async def test_disks_are_kept_without_permission_to_read_volumes() -> None:
    kube = MemoryKube()
    kube.fail("get", VOLUME.plural, 403)
    verified = await NodeVerifier(kube).observe(_on_lost_node())
    assert verified.claims[2].node == ""


@pytest.mark.parametrize(
    ("term", "is_local"),
    [(LOCAL, True), (_term("csi.example/node", "node-2"), True), (_term(ZONE, "zone-1"), False)],
)
async def test_volumes_are_read_before_a_voter_is_evicted(term, is_local) -> None:
    kube = MemoryKube()
    kube.put(_volume(term))
    status = {"spread": {"majorityOn": "node-2", "calmSince": "2026-01-01T00:00:00Z"}}
    seen = observed(claims=(claim(2, volume="volume-2"),), status=status)
    [verified] = (await NodeVerifier(kube).observe(seen)).claims
    assert verified.is_local == is_local
