"""Namespaces restored by a backup tool, clusters rebuilt on empty disks, and claim metadata."""

import asyncio
from dataclasses import replace

import pytest

from parti_operator import names
from parti_operator.kube.api import (
    CLAIM,
    CONFIG_MAP,
    EVENT,
    NETWORK_POLICY,
    PARTI_CLUSTER,
    POD,
    SECRET,
    SERVICE,
    STATEFUL_SET,
    Kind,
    Object,
)
from parti_operator.plan import plan
from tests.parti_operator.defaults import particluster
from tests.parti_operator.namespace_backups import BACKED_UP, Backup, destroy, restore
from tests.parti_operator.plan.observations import NOW_MS, member, quiet
from tests.parti_operator.rig import Rig
from tests.parti_operator.tls_harness import TlsRig

EXCLUDE = "velero.io/exclude-from-backup"


def guarded(rig: Rig) -> Rig:
    """Make the API server reject a change of a claim template, as the real one does."""

    def admit(kind: Kind, object_: Object) -> None:
        metadata = object_["metadata"]
        before = rig.kube.find(kind, metadata.get("namespace", ""), metadata["name"])
        if kind == STATEFUL_SET and before is not None:
            key = "volumeClaimTemplates"
            assert object_["spec"][key] == before["spec"][key], "the claim template is immutable"

    rig.kube.admission = admit
    return rig


async def backup_of(rig: Rig, namespace: str) -> Backup:
    """Run a cluster in the namespace, and return all its objects."""
    wanted = particluster()
    rig.kube.put({**wanted, "metadata": {**wanted["metadata"], "namespace": namespace}})

    def phase() -> str:
        found = rig.kube.find(PARTI_CLUSTER, namespace, "orders") or {}
        return found.get("status", {}).get("phase", "")

    await rig.until(lambda: phase() == "Ready", "ready")
    await asyncio.sleep(10)
    kinds = (*BACKED_UP, PARTI_CLUSTER)
    return [(kind, each) for kind in kinds for each in rig.kube.all(kind, namespace)]


def condition(rig: Rig, kind: str) -> dict[str, str]:
    return next((row for row in rig.status().get("conditions", ()) if row["type"] == kind), {})


def claim_labels(rig: Rig, key: str) -> list[str | None]:
    return [each["metadata"]["labels"].get(key) for each in rig.kube.all(CLAIM, "shop")]


def uid(rig: Rig) -> str:
    return rig.cluster()["metadata"]["uid"]


def is_ready(rig: Rig) -> bool:
    return (rig.status().get("phase"), rig.status().get("ready")) == ("Ready", "3/3")


def lose_disks(rig: Rig, *ordinals: int) -> None:
    for each in ordinals:
        rig.harness.lose_disk("shop", f"orders-{each}", names.data_claim("orders", each))


@pytest.mark.slow
@pytest.mark.parametrize("new_rig", [Rig, TlsRig])
def test_a_copy_names_the_step_that_continues_it_once_the_original_is_gone(new_rig) -> None:
    rig = guarded(new_rig())

    async def script() -> None:
        await rig.operator()
        backup = await backup_of(rig, "prod")
        [cluster_id] = rig.sidecars.clusters
        restore(rig, backup)
        await asyncio.sleep(40)
        assert rig.status()["phase"] == "Degraded"
        for kind in ("Ready", "Degraded", "QuorumHealthy"):
            assert condition(rig, kind)["reason"] == "RestoredCopy"
        step = f"{names.FORCE_NEW_QUORUM_ANNOTATION}={uid(rig)}"
        assert step in condition(rig, "Degraded")["message"]
        await destroy(rig, "prod")
        patch = {"metadata": {"annotations": {names.FORCE_NEW_QUORUM_ANNOTATION: uid(rig)}}}
        rig.kube.edit(PARTI_CLUSTER, "shop", "orders", patch)
        await rig.until(lambda: is_ready(rig) and rig.is_settled(3), "ready")
        assert (rig.status()["clusterID"], rig.sidecars.bootstraps) == (cluster_id, ["prod/orders"])
        assert not any("prod.svc" in str(pod["spec"]) for pod in rig.kube.all(POD))

    rig.play(script)


@pytest.mark.slow
def test_a_restore_in_place_is_adopted_and_continues() -> None:
    rig = guarded(TlsRig())

    async def script() -> None:
        await rig.operator()
        backup = await backup_of(rig, "shop")
        cluster_id = rig.status()["clusterID"]
        await destroy(rig, "shop")
        restore(rig, backup)
        await rig.until(lambda: is_ready(rig), "ready")
        await asyncio.sleep(5)
        assert (rig.status()["clusterID"], len(rig.sidecars.bootstraps)) == (cluster_id, 1)
        for kind in (SECRET, CONFIG_MAP, SERVICE, STATEFUL_SET):
            for each in rig.kube.all(kind, "shop"):
                assert each["metadata"]["ownerReferences"][0]["uid"] == uid(rig)

    rig.play(script)


@pytest.mark.slow
def test_a_restore_without_volumes_becomes_a_new_cluster_beside_the_original() -> None:
    rig = guarded(TlsRig())

    async def script() -> None:
        await rig.operator()
        restore(rig, await backup_of(rig, "prod"), volumes=False)
        await rig.until(lambda: is_ready(rig), "ready")
        assert rig.status()["clusterID"] == uid(rig)

    rig.play(script)


@pytest.mark.slow
def test_an_orphan_that_the_spec_does_not_need_is_left_alone() -> None:
    rig = Rig()

    async def script() -> None:
        await rig.operator()
        rig.create(networkPolicy={"enabled": True})
        await rig.until(lambda: is_ready(rig), "ready")
        patch = {"metadata": {"ownerReferences": None}}
        rig.kube.edit(NETWORK_POLICY, "shop", "orders", patch)
        rig.change(networkPolicy={"enabled": False})
        await asyncio.sleep(10)
        assert rig.kube.find(NETWORK_POLICY, "shop", "orders") is not None

    rig.play(script)


@pytest.mark.slow_cases
@pytest.mark.parametrize("failpoint", ["", "after:LabelClaim"])
def test_a_cluster_recreated_on_empty_claims_gets_a_fresh_id(failpoint: str) -> None:
    rig = guarded(Rig())

    async def script() -> None:
        run = await rig.operator(failpoint)
        await backup_of(rig, "shop")
        lose_disks(rig, 0, 1, 2)
        await rig.until(lambda: condition(rig, "Ready")["reason"] == "BootstrapRefused", "lost")
        rig.kube.remove(PARTI_CLUSTER, "shop", "orders")
        rig.create()
        if failpoint:
            await rig.until(run.crashed.is_set, "crashed")
            await run.end()
            await rig.operator()
        await rig.until(lambda: is_ready(rig), "ready")
        assert rig.status()["clusterID"] == uid(rig)
        rig.change(replicas=4)  # the claim template still has the earlier id
        await rig.until(lambda: rig.status().get("ready") == "4/4", "scaled")
        assert claim_labels(rig, names.CLUSTER_ID_LABEL) == [uid(rig)] * 4

    rig.play(script)


@pytest.mark.slow
def test_with_two_claims_lost_no_event_promises_that_nothing_is_lost() -> None:
    rig = Rig()

    async def script() -> None:
        await rig.operator()
        await backup_of(rig, "shop")
        start = rig.sidecars.start
        rig.sidecars.start = lambda process: start(replace(process, frozen=True))  # slow to start
        lose_disks(rig, 1, 2)
        await rig.until(lambda: condition(rig, "QuorumHealthy")["reason"] == "QuorumLost", "lost")
        await asyncio.sleep(5)
        texts = [each["message"] for each in rig.kube.all(EVENT) if each["reason"] == "QuorumLost"]
        assert texts
        assert not any("nothing is lost" in text for text in texts)

    rig.play(script)


@pytest.mark.parametrize(("refused", "degraded"), [((64, 64, 64), True), ((64, 64, 1), False)])
def test_a_cluster_whose_workers_refuse_all_partitions_is_degraded(refused, degraded) -> None:
    seen = quiet()
    members = tuple(
        member(ordinal, partitions_refused=count, refusal="fenced out")
        for ordinal, count in enumerate(refused)
    )
    status = plan(replace(seen, view=replace(seen.view, members=members)), NOW_MS).status
    rows = {row["type"]: row for row in status["conditions"]}
    assert status["phase"] == ("Degraded" if degraded else "Ready")
    assert (rows["Ready"]["reason"] == "PartitionsRefused") is degraded
    assert ("fenced out" in rows["Degraded"]["message"]) is degraded


@pytest.mark.slow
def test_labels_and_annotations_reach_existing_claims_and_replace_no_pod() -> None:
    rig = guarded(Rig())

    def annotated() -> list[str | None]:
        claims = rig.kube.all(CLAIM)
        return [each["metadata"].get("annotations", {}).get("k8up.io/backup") for each in claims]

    async def script() -> None:
        await rig.operator()
        await backup_of(rig, "shop")
        pods = [pod["metadata"]["uid"] for pod in rig.kube.all(POD)]
        rig.change(
            storage={"labels": {EXCLUDE: "true"}, "annotations": {"k8up.io/backup": "false"}}
        )
        await asyncio.sleep(5)
        assert (claim_labels(rig, EXCLUDE), annotated()) == (["true"] * 3, ["false"] * 3)
        rig.kube.edit(PARTI_CLUSTER, "shop", "orders", {"spec": {"storage": {"labels": None}}})
        await asyncio.sleep(5)
        assert (claim_labels(rig, EXCLUDE), annotated()) == ([None] * 3, ["false"] * 3)
        assert claim_labels(rig, names.CLUSTER_ID_LABEL) == [uid(rig)] * 3
        await asyncio.sleep(60)
        assert rig.kube.calls["apply", CLAIM.plural] == 6
        assert [pod["metadata"]["uid"] for pod in rig.kube.all(POD)] == pods

    rig.play(script)
