"""`spec.commonMetadata` reaches every object but the pods, and changes nothing else."""

import asyncio
from copy import deepcopy

import pytest

from parti_operator import names
from parti_operator.children import backup_job, children
from parti_operator.children.common_metadata import recorded
from parti_operator.kube.api import CLAIM, KINDS, PARTI_CLUSTER, POD, SECRET, STATEFUL_SET
from parti_operator.spec import CommonMetadata, InvalidSpecError, parse
from tests.parti_operator.backup_helpers import play, pod_uids
from tests.parti_operator.defaults import SIDECAR_IMAGE, particluster
from tests.parti_operator.encryption_helpers import orphan, settled
from tests.parti_operator.mock_webhooks import SPEC, TEAM
from tests.parti_operator.tls_harness import TlsRig

CONTACT = {"example.com/contact": "shop@example.com"}
COMMON = {"labels": TEAM, "annotations": CONTACT}
PODS = (STATEFUL_SET, "shop", "orders")
LABELLED = {
    *("StatefulSet", "Service", "ConfigMap", "Secret", "PodDisruptionBudget"),
    *("NetworkPolicy", "CronJob", "PersistentVolumeClaim"),
}


def built(**spec):
    cluster = parse(particluster(**SPEC | spec), SIDECAR_IMAGE)
    made = children(cluster, replicas=3, optional_kinds=["PodMonitor"], tls_mode="require")
    return [*made, backup_job(cluster, cluster.backup, "")]


def test_every_child_job_and_claim_template_gets_it_but_no_pod_or_selector():
    own = [{"metadata": {"name": "cache"}, "spec": {"resources": {"requests": {"storage": "1"}}}}]
    plain, labelled = (built(volumeClaimTemplates=own, commonMetadata=one) for one in ({}, COMMON))
    for before, after in zip(plain, labelled, strict=True):
        for child in (before, after):
            spec = child.get("spec", {})
            inner = (
                *spec.get("volumeClaimTemplates", ()),
                *filter(None, [spec.get("jobTemplate")]),
            )
            for metadata in [each.pop("metadata") for each in (child, *inner)]:
                assert ("team" in metadata.get("labels", ())) == (child is after)
                assert (CONTACT.items() <= metadata.get("annotations", {}).items()) == (
                    child is after
                )
        assert before == after


def test_the_operators_labels_and_those_for_one_object_win():
    common = {"labels": {**TEAM, names.MANAGED_BY_LABEL: "Helm", names.INSTANCE_LABEL: "release"}}
    made = built(commonMetadata=common, service={"labels": {"team": "web"}})
    assert "Helm" not in str(made)
    assert '"release"' not in str(made).replace("'", '"')
    teams = {(each["kind"], each["metadata"]["name"]): each["metadata"]["labels"] for each in made}
    assert teams["Service", "orders"]["team"] == "web"
    assert teams["Service", "orders-peers"]["team"] == "shop"


@pytest.mark.parametrize("field", ["labels", "annotations"])
def test_the_operators_keys_are_rejected(field):
    with pytest.raises(InvalidSpecError, match=rf"commonMetadata\.{field}.*parti\.dev/turn"):
        built(commonMetadata={field: {names.ROLLOUT_SLOT_ANNOTATION: "a"}})


@pytest.mark.parametrize("record", ["", "[]", '{"labels": {"a": 1}}', '{"labels": null}'])
def test_an_edited_record_counts_as_none(record):
    assert recorded({"annotations": {names.COMMON_METADATA_ANNOTATION: record}}) == CommonMetadata()


def values_of(rig, field, key):
    """Return the values of a label or annotation on the objects that should have it."""
    objects = [each for kind in LABELLED for each in rig.kube.all(KINDS[kind], "shop")]
    assert {each["kind"] for each in objects} == LABELLED
    return {each["metadata"].get(field, {}).get(key) for each in objects}


async def change(rig, common):
    for value in (None, common):
        rig.kube.edit(PARTI_CLUSTER, "shop", "orders", {"spec": {"commonMetadata": value}})
    await asyncio.sleep(5)
    requests = rig.kube.requests()
    await asyncio.sleep(10)
    assert rig.kube.requests() == requests


def unchanging(rig):
    secrets = [each["data"] for each in rig.kube.all(SECRET)]
    return deepcopy((pod_uids(rig), rig.kube.find(*PODS)["spec"], secrets))


@pytest.mark.slow_cases
@pytest.mark.parametrize("first", [COMMON, {}], ids=["at creation", "later"])
def test_keys_are_set_changed_and_removed_in_place(first):
    rig = TlsRig()

    async def script(_):
        rig.create(**SPEC, commonMetadata=first)
        await settled(rig)
        await change(rig, first)
        before = unchanging(rig)
        for common in (COMMON, {"labels": {"team": "web", "zone": "a"}}, {"labels": TEAM}, {}):
            await change(rig, common)
            for field, key in (("labels", "team"), ("labels", "zone"), ("annotations", *CONTACT)):
                assert values_of(rig, field, key) == {common.get(field, {}).get(key)}
            assert unchanging(rig) == before
        assert values_of(rig, "annotations", names.COMMON_METADATA_ANNOTATION) == {None}
        assert not any("team" in pod["metadata"]["labels"] for pod in rig.kube.all(POD))
        assert {claim["metadata"]["labels"]["tier"] for claim in rig.kube.all(CLAIM)} == {"gold"}

    play(rig, script)


@pytest.mark.slow
def test_a_recreated_stateful_set_has_the_new_claim_template_and_the_same_pods():
    rig = TlsRig()

    async def script(_):
        rig.create()
        await settled(rig)
        await change(rig, COMMON)
        before = pod_uids(rig)
        orphan(rig)
        await asyncio.sleep(30)
        [claim] = rig.kube.find(*PODS)["spec"]["volumeClaimTemplates"]
        assert (claim["metadata"]["labels"]["team"], pod_uids(rig)) == ("shop", before)

    play(rig, script)
