"""What a pipeline and its user learn from the whole operator: verdicts, warnings and Events."""

import asyncio

import pytest

from parti_operator.kube.api import CLAIM, EVENT, SERVICE, STATEFUL_SET, KubeError
from tests.parti_operator.defaults import particluster
from tests.parti_operator.kstatus import verdict
from tests.parti_operator.rig import Rig

GATEWAY = {"port": 8080, "noStaleState": True, "routes": [{"path": "/{key}"}]}


def template(image):
    app = {"name": "app", "image": image, "ports": [{"name": "web", "containerPort": 8080}]}
    return {"metadata": {"labels": {"app": "shop"}}, "spec": {"containers": [app]}}


def service(name, selector, target):
    spec = {"selector": selector, "ports": [{"port": 80, "targetPort": target}]}
    metadata = {"name": name, "namespace": "shop"}
    return {"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec}


def reasons(rig):
    return [(event["type"], event["reason"]) for event in rig.kube.all(EVENT)]


async def until(rig, expected):
    return await rig.until(lambda: verdict(rig.cluster()) == expected, expected)


async def serving(rig, **spec):
    await rig.operator()
    rig.create(template=template("app:1"), **spec)
    await rig.until(lambda: rig.is_settled(3), "settled")
    await asyncio.sleep(5)
    assert verdict(rig.cluster()) == "Current"


def test_a_cluster_that_no_operator_has_seen_is_not_deployed():
    assert verdict(particluster()) == "InProgress"


@pytest.mark.slow
def test_a_refused_template_fails_at_once_leaves_scaling_intact_and_is_tried_again():
    rig, refused = Rig(), []
    apply = rig.kube.apply

    async def validating(object_, **how):
        if "app:2" in str(object_):
            refused.append(object_)
            raise KubeError(422, "Invalid", "requests exceed limits")
        return await apply(object_, **how)

    async def script():
        await serving(rig)
        rig.kube.apply = validating
        for replicas in (5, 3):
            rig.change(template=template("app:2"), replicas=replicas)
            assert await until(rig, "Failed") < 2
            for _ in range(200):
                await asyncio.sleep(0.2)
                assert verdict(rig.cluster()) == "Failed"
            assert len(rig.pods()) == len(rig.raft().members) == replicas
        assert "requests exceed limits" in str(rig.status()["conditions"])
        assert len(refused) <= 3
        rig.kube.apply = apply
        await until(rig, "Current")
        assert "app:2" in str(rig.kube.find(STATEFUL_SET, "shop", "orders"))

    rig.play(script)


@pytest.mark.slow
def test_no_event_reports_an_action_that_was_refused():
    rig = Rig()

    def refuse(call):
        if call.kind == CLAIM and call.verb == "merge":
            raise KubeError(403, "Forbidden", "the class cannot grow")

    async def script():
        await serving(rig)
        rig.kube.rules.append(refuse)
        before = reasons(rig)
        rig.change(storage={"size": "5Gi"})
        await asyncio.sleep(5)
        assert set(reasons(rig)) - set(before) == {("Warning", "ActionFailed")}

    rig.play(script)


@pytest.mark.slow_cases
@pytest.mark.parametrize("releases", [0, 12])
def test_an_undo_of_the_stateful_set_gets_a_warning_and_reports_no_roll(releases):
    """Twelve releases in a row use up the limit on normal Events."""
    rig = Rig()

    async def script():
        await serving(rig)
        for number in range(releases):
            rig.change(template=template(f"app:{number + 2}"))
            await until(rig, "InProgress")
            await until(rig, "Current")
        before = reasons(rig)
        edit = {"spec": {"template": {"spec": template("app:0")["spec"]}}}
        rig.kube.edit(STATEFUL_SET, "shop", "orders", edit)
        rig.harness.step()  # the StatefulSet controller is quicker than the operator
        await asyncio.sleep(10)
        assert set(reasons(rig)) - set(before) == {("Warning", "ChildRepaired")}

    rig.play(script)


@pytest.mark.slow
def test_an_undo_that_adds_a_field_gets_a_warning_although_the_controller_interferes():
    """The repair takes two writes, and the controller writes the status between them."""
    rig = Rig()
    apply = rig.kube.apply

    async def apply_and_step(object_, **how):
        live = await apply(object_, **how)
        rig.harness.step()
        return live

    async def script():
        await serving(rig)
        before, rig.kube.apply = reasons(rig), apply_and_step
        added = {**template("app:0")["spec"], "hostname": "added"}
        rig.kube.edit(STATEFUL_SET, "shop", "orders", {"spec": {"template": {"spec": added}}})
        rig.harness.step()
        await asyncio.sleep(10)
        assert set(reasons(rig)) - set(before) == {("Warning", "ChildRepaired")}
        assert "added" not in str([each["spec"] for each in rig.kube.all(STATEFUL_SET)])

    rig.play(script)


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    ("selector", "target", "warns"),
    [
        ({"app": "shop"}, 8080, True),
        ({"parti.dev/cluster": "orders"}, "web", True),
        ({"app": "shop"}, 5106, False),
        ({"app": "shop", "tier": "old"}, 8080, False),
        ({}, 8080, False),
    ],
)
def test_a_service_that_bypasses_the_gateway_gets_a_warning(selector, target, warns):
    rig = Rig()

    async def script():
        rig.kube.put(service("old", selector, target))
        await serving(rig, gateway=GATEWAY)
        assert ("Service old bypasses" in str(rig.status().get("warnings"))) == warns
        if warns:
            rig.kube.remove(SERVICE, "shop", "old")
            await rig.until(lambda: "bypasses" not in str(rig.status()), "withdrawn", 130)

    rig.play(script)


def test_a_conflict_with_a_service_advises_the_gateway_and_fails_only_if_it_lasts():
    rig = Rig()

    async def script():
        rig.kube.put(service("orders", {"app": "shop"}, 8080))
        await rig.operator()
        rig.create(template=template("app:1"), gateway=GATEWAY)
        assert 25 < await until(rig, "Failed") < 45
        assert "targetPort 5106" in str(rig.status()["conditions"])

    rig.play(script)
