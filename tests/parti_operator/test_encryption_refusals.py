"""A change that would need plaintext is refused with its remedy, and no pod stops for that."""

import asyncio
from unittest import mock

import pytest

from parti_operator.kube.api import POD, SECRET, STATEFUL_SET, KubeError
from parti_operator.pki.authority import as_data, file_of
from parti_operator.plan import planner
from parti_operator.plan.rollout.encryption import NOTHING, Encryption
from tests.parti_operator.defaults import NEW_IMAGE, PINNED_IMAGE
from tests.parti_operator.encryption_helpers import (
    ENCRYPTED,
    degraded,
    modes_written,
    mounted,
    secrets_of_one_ca,
    settled,
    uids,
    user_secret,
)
from tests.parti_operator.tls_harness import TlsRig

DISABLED = {"enabled": False}


def forbid_secrets(rig):
    def refuse(call):
        if call.kind == SECRET:
            raise KubeError(403, "Forbidden", "no rights")

    rig.kube.rules.append(refuse)


async def begun_with_first(rig):
    """Start a cluster with the Secret `first`. The Secret `mine` has another CA."""
    for each in (*secrets_of_one_ca("first", "second", "renamed"), user_secret("orders.example")):
        rig.kube.put(each)
    run = await rig.operator()
    rig.create(tls={"secretName": "first"})
    await settled(rig)
    return run


async def begun_as_by_0_14(rig, encryption, **spec):
    """Start a cluster with the TLS settings that the last operator chose for this spec."""
    with mock.patch.object(planner, "plan_encryption", return_value=encryption):
        run = await rig.operator()
        rig.create(**spec)
        await rig.until(lambda: rig.is_settled(3), "ready")
        await run.end()


@pytest.mark.slow_cases
@pytest.mark.parametrize("tls", [{}, {"enabled": True}, {"secretName": "mine"}], ids=str)
def test_a_new_cluster_waits_for_the_rights_on_secrets(tls):
    rig = TlsRig()

    async def script():
        forbid_secrets(rig)
        rig.kube.put(user_secret())
        await rig.operator()
        rig.create(tls=tls)
        await asyncio.sleep(40)
        assert rig.condition("Stalled") == ("True", "NoRights")
        assert "spec.tls.enabled" in degraded(rig)[1]
        assert not list(rig.kube.all(STATEFUL_SET))
        rig.kube.rules.clear()
        await settled(rig)
        assert rig.harness.modes == ["require"]

    rig.play(script)


def test_a_cluster_that_asks_for_plaintext_needs_no_rights():
    rig = TlsRig()

    async def script():
        forbid_secrets(rig)
        await rig.operator()
        rig.create(tls=DISABLED)
        await rig.until(lambda: rig.is_settled(3), "ready")
        assert rig.condition() == ("False", "Disabled")

    rig.play(script)


@pytest.mark.slow
@pytest.mark.parametrize("remedy", ["rights", "plaintext"])
@pytest.mark.parametrize(
    ("tls", "former"), [({}, NOTHING), ({"secretName": "mine"}, Encryption("mine", "prefer"))]
)
def test_an_upgrade_keeps_the_pods_of_a_cluster_without_rights(tls, former, remedy):
    rig = TlsRig()

    async def script():
        forbid_secrets(rig)
        rig.kube.put(user_secret())
        await begun_as_by_0_14(rig, former, tls=tls)
        pods = uids(rig)
        await rig.operator(image=NEW_IMAGE)
        await asyncio.sleep(100)
        assert (uids(rig), rig.condition("Ready")[0]) == (pods, "True")
        assert (degraded(rig)[0], rig.condition("Stalled")[0]) == ("NoRights", "True")
        assert "spec.tls.enabled" in degraded(rig)[1]
        rig.kube.begin_removal(POD, "shop", "orders-1", force=True)
        await rig.until(lambda: len(uids(rig) - pods) == 1, "recreated")
        if remedy == "rights":
            rig.kube.rules.clear()
            await settled(rig, 900)
        else:
            rig.change(tls=DISABLED)
        await rig.until(lambda: not pods & uids(rig) and rig.is_settled(3), "upgraded", 900)
        assert rig.harness.apart == []

    rig.play(script)


@pytest.mark.slow
def test_an_upgrade_encrypts_a_cluster_with_a_pinned_image():
    rig = TlsRig()

    async def script():
        await begun_as_by_0_14(rig, NOTHING, sidecar={"image": PINNED_IMAGE})
        await rig.operator()
        await settled(rig, 900)
        assert rig.harness.modes == ["", "accept", "prefer", "require"]
        assert (rig.harness.apart, rig.harness.partitions_lost) == ([], 0)

    rig.play(script)


@pytest.mark.slow_cases
@pytest.mark.parametrize("is_pruned", [False, True])
def test_a_secret_of_the_same_ca_rolls_encrypted(is_pruned):
    """A pruned Secret is gone when the spec names its successor, as after a sync by GitOps."""
    rig = TlsRig()

    async def script():
        await (await begun_with_first(rig)).end()
        written = modes_written(rig)
        if is_pruned:
            rig.kube.remove(SECRET, "shop", "first")
        rig.change(tls={"secretName": "second"})
        await rig.operator()
        await rig.until(lambda: mounted(rig) == {"second"}, "switched")
        await settled(rig)
        assert (written, rig.harness.apart, rig.harness.partitions_lost) == ([], [], 0)

    rig.play(script)


@pytest.mark.slow_cases
@pytest.mark.parametrize("is_pruned", [False, True])
@pytest.mark.parametrize("name", ["mine", "renamed", None])
def test_a_secret_of_another_ca_or_name_is_refused(name, is_pruned):
    rig = TlsRig()

    async def script():
        await begun_with_first(rig)
        pods, written = uids(rig), modes_written(rig)
        if is_pruned:
            rig.kube.remove(SECRET, "shop", "first")
        rig.change(tls={"secretName": name})
        await asyncio.sleep(100)
        assert (uids(rig), written, degraded(rig)[0]) == (pods, [], "AnotherCA")
        assert "add the new CA to ca.crt" in degraded(rig)[1]
        assert "first" in str(rig.kube.find(STATEFUL_SET, "shop", "orders")["spec"]["template"])
        assert is_pruned or (rig.condition(), rig.condition("Stalled")[0]) == (ENCRYPTED, "True")

    rig.play(script)


@pytest.mark.slow
def test_the_steps_of_the_refusal_change_the_ca_without_plaintext():
    rig = TlsRig()

    async def script():
        await begun_with_first(rig)
        old, new = (rig.secret(name) for name in ("first", "mine"))
        both = as_data({"ca.crt": file_of(old, "ca.crt") + file_of(new, "ca.crt")})
        rig.change(tls={"secretName": "mine"})
        for data in (both, new["data"] | both, new["data"]):
            rig.kube.edit(SECRET, "shop", "first", {"data": data})
            await asyncio.sleep(120)
        await rig.until(lambda: mounted(rig) == {"mine"}, "switched")
        await settled(rig)
        assert rig.harness.modes == ["require"]
        assert (rig.harness.apart, rig.harness.partitions_lost) == ([], 0)

    rig.play(script)
