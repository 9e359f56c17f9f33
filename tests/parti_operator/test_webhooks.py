"""The operator stops writing a child that a webhook changes, and still reverts edits by hand.

`tests/kube/test_webhooks.py` runs the same webhooks against a real API server.
"""

import asyncio
from copy import deepcopy

import pytest

from parti_operator.kube.api import CLAIM, EVENT, POD, STATEFUL_SET
from tests.parti_operator.backup_helpers import play, pod_uids
from tests.parti_operator.mock_webhooks import SPEC, WEBHOOKS, pod_of, template
from tests.parti_operator.rig import Rig

PODS = (STATEFUL_SET, "shop", "orders")
REVISION = "controller-revision-hash"


def rig_with(webhook):
    rig = Rig()
    rig.kube.admission = lambda kind, one: kind.name == "Pod" or WEBHOOKS[webhook](one)
    return rig


def repairs(rig):
    return [each["message"] for each in rig.kube.all(EVENT) if each["reason"] == "ChildRepaired"]


async def at_rest(rig, replicas=3):
    await rig.until(lambda: rig.is_settled(replicas), "ready")
    await asyncio.sleep(5)
    requests = rig.kube.requests()
    await asyncio.sleep(20)
    assert rig.kube.requests() == requests
    conditions = {row["type"]: row["status"] for row in rig.status()["conditions"]}
    assert (conditions["Progressing"], conditions["Reconciling"]) == ("False", "False")


@pytest.mark.slow_cases
@pytest.mark.parametrize("webhook", ["reorder", "remove", "rewrite-labels"])
def test_a_release_and_a_scale_up_end_under_a_webhook(webhook):
    rig = rig_with(webhook)

    async def script(_):
        rig.create(**SPEC)
        await at_rest(rig)
        before = pod_uids(rig)
        rig.change(template=template("app:2"), replicas=4)
        await at_rest(rig, 4)
        assert not before & pod_uids(rig)
        assert not repairs(rig)

    play(rig, script)


@pytest.mark.slow
def test_the_same_edit_is_reverted_each_time_and_reported():
    rig = rig_with("reorder")

    async def script(_):
        rig.create(**SPEC)
        await at_rest(rig)
        before, admitted = pod_uids(rig), deepcopy(rig.kube.find(*PODS)["spec"])
        for _ in range(2):
            rig.kube.edit(*PODS, {"spec": {"template": {"spec": {"nodeSelector": None}}}})
            await rig.until(lambda: rig.kube.find(*PODS)["spec"] == admitted, "restored", 5)
            await at_rest(rig)
        assert "StatefulSet orders" in repairs(rig)[0]
        assert pod_uids(rig) == before

    play(rig, script)


@pytest.mark.slow
def test_a_new_operator_replaces_no_pod_and_reports_no_edit():
    rig = rig_with("reorder")

    async def script():
        first = await rig.operator()
        rig.create(**SPEC)
        await at_rest(rig)
        before = pod_uids(rig)
        await first.end()
        second = await rig.operator()
        await at_rest(rig)
        await second.end()
        assert (pod_uids(rig), repairs(rig)) == (before, [])

    rig.play(script)


@pytest.mark.slow
def test_a_rollout_restart_replaces_the_pods_under_a_webhook():
    rig = rig_with("reorder")
    restart = {"annotations": {"kubectl.kubernetes.io/restartedAt": "now"}}

    async def script(_):
        rig.create(**SPEC)
        await at_rest(rig)
        before = pod_uids(rig)
        with rig.kube.hold():  # the controller reads the new template before the operator does
            rig.kube.edit(*PODS, {"spec": {"template": {"metadata": restart}}})
            await asyncio.sleep(1)
        await rig.until(lambda: not before & pod_uids(rig), "restarted")
        await at_rest(rig)

    play(rig, script)


@pytest.mark.slow
def test_an_outdated_pod_is_replaced_under_a_webhook():
    rig = rig_with("reorder")

    async def script(_):
        rig.create(**SPEC)
        await at_rest(rig)
        pod = rig.kube.find(POD, "shop", "orders-1")["metadata"]
        rig.kube.edit(POD, "shop", "orders-1", {"metadata": {"labels": {REVISION: "older"}}})
        await rig.until(lambda: pod["uid"] not in pod_uids(rig), "replaced", 60)

    play(rig, script)


@pytest.mark.slow
def test_a_field_that_a_webhook_removes_only_at_creation_is_restored_immediately():
    rig = Rig()

    def on_creation(kind, one):
        if kind == STATEFUL_SET and one["metadata"]["resourceVersion"] == "0":
            WEBHOOKS["remove"](one)

    async def script(_):
        rig.kube.admission = on_creation
        rig.create(**SPEC)
        await at_rest(rig)
        assert pod_of(rig.kube.find(*PODS))["nodeSelector"] == {"pool": "general"}
        assert not repairs(rig)

    play(rig, script)


@pytest.mark.slow
def test_a_resize_that_a_webhook_undoes_is_reported_like_a_rejected_one():
    rig = Rig()

    def cap(kind, one):
        if kind == CLAIM:
            one["spec"]["resources"]["requests"]["storage"] = "1Gi"

    async def script(_):
        rig.kube.admission = cap
        rig.create()
        await rig.until(lambda: rig.is_settled(3), "ready")
        rig.change(storage={"size": "5Gi"})
        await asyncio.sleep(20)
        assert rig.kube.calls["merge", CLAIM.plural] == 1
        assert "parti-data-orders-0 to 1Gi, not 5Gi" in str(rig.status()["conditions"])

    play(rig, script)
