"""The operator changes nothing in a cluster whose running sidecars are older than it supports."""

import asyncio
from dataclasses import replace

import pytest

from parti_operator.kube.api import POD, STATEFUL_SET
from parti_operator.plan import plan
from tests.parti_operator.defaults import NEW_IMAGE
from tests.parti_operator.plan.observations import NOW_MS, member, pod, quiet, sidecar
from tests.parti_operator.rig import Rig


def degraded(status):
    return next(row for row in status["conditions"] if row["type"] == "Degraded")


def with_version(version):
    return quiet(sidecars={f"orders-{o}": sidecar(o) for o in range(2)} | old_one(version))


def old_one(version):
    return {"orders-2": replace(sidecar(2), version=version)}


@pytest.mark.parametrize("version", ["0.1.0", "0.9.3", "0.14.0", "0.14.0.dev0"])
def test_one_old_sidecar_is_named_with_the_remedy(version):
    row = degraded(plan(with_version(version), NOW_MS).status)
    assert (row["status"], row["reason"]) == ("True", "UpgradeFirst")
    assert all(words in row["message"] for words in ("orders-2", version, "0.15"))


@pytest.mark.parametrize("version", ["0.15.0.dev0", "0.15.0", "0.16.1", "0.100.0", "1.0.0"])
def test_a_supported_sidecar_is_not_refused(version):
    assert degraded(plan(with_version(version), NOW_MS).status)["status"] == "False"


def test_stored_versions_refuse_nothing():
    seen = quiet(members=[member(ordinal, version="0.9.0") for ordinal in range(3)])
    seen = replace(seen, status={**seen.status, "version": "0.9.0"})
    assert degraded(plan(seen, NOW_MS).status)["status"] == "False"


@pytest.mark.parametrize("is_running", [True, False])
def test_the_refusal_outlasts_silent_sidecars_but_not_stopped_ones(is_running):
    status = plan(with_version("0.14.0"), NOW_MS).status
    pods = tuple(pod(ordinal, ready=is_running) for ordinal in range(3))
    silent = quiet(status=status, pods=pods, sidecars={}, view=False)
    assert (degraded(plan(silent, NOW_MS).status)["reason"] == "UpgradeFirst") == is_running


@pytest.mark.slow
def test_an_old_cluster_keeps_its_pods_until_it_is_upgraded():
    rig = Rig()

    async def script():
        run = await rig.operator()
        rig.create()
        await rig.until(lambda: rig.is_settled(3), "ready")
        await run.end()
        rig.sidecars.version = "0.14.0"
        before = str([*rig.kube.all(POD), *rig.kube.all(STATEFUL_SET)])
        rig.change(replicas=2)
        await rig.operator(image=NEW_IMAGE)
        await asyncio.sleep(100)
        assert str([*rig.kube.all(POD), *rig.kube.all(STATEFUL_SET)]) == before
        assert degraded(rig.status())["reason"] == "UpgradeFirst"
        rig.sidecars.version = "0.15.0"
        await rig.until(lambda: rig.is_settled(2), "changed")

    rig.play(script)
