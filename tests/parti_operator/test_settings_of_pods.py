"""At any point in a roll, a restarting sidecar reads the settings that it started with."""

import asyncio
from typing import Any

import pytest

from parti_operator import names
from parti_operator.children.common import digest
from parti_operator.kube.api import CONFIG_MAP, POD, Object
from tests.parti_operator.rig import Rig

FIRST = "orders-sidecar"


def _misled(rig: Rig) -> list[str]:
    """Return the pods whose ConfigMap is missing or no longer has their settings."""
    return [pod["metadata"]["name"] for pod in rig.kube.all(POD) if not _reads_its_own(rig, pod)]


def _reads_its_own(rig: Rig, pod: Object) -> bool:
    volumes = {volume["name"]: volume for volume in pod["spec"]["volumes"]}
    name = volumes[names.CONFIG_VOLUME]["configMap"]["name"]
    found = rig.kube.find(CONFIG_MAP, "shop", name)
    wanted = pod["metadata"]["annotations"][names.CONFIG_HASH_ANNOTATION]
    return found is not None and digest(found["data"][names.CONFIG_FILE]) == wanted


def _config_maps(rig: Rig) -> list[str]:
    return [each["metadata"]["name"] for each in rig.kube.all(CONFIG_MAP)]


async def _drain(rig: Rig, seconds: int) -> None:
    """Change the drain timeout, and keep checking every pod's settings until all have rolled."""
    times: dict[str, Any] = {**rig.cluster()["spec"]["timeouts"], "drain": f"{seconds}s"}
    before = {pod["metadata"]["uid"] for pod in rig.kube.all(POD)}
    rig.change(timeouts=times)

    def rolled() -> bool:
        assert _misled(rig) == []
        return not before & {p["metadata"]["uid"] for p in rig.kube.all(POD)} and rig.is_settled(3)

    await rig.until(rolled, "rolled")


@pytest.mark.slow_cases
@pytest.mark.parametrize("spec", [{}, {"sidecar": {"image": "pinned:1"}}], ids=["", "pinned"])
def test_new_settings_reach_no_pod_before_it_is_replaced(spec: dict[str, Any]) -> None:
    rig = Rig()

    async def main() -> None:
        run = await rig.operator()
        rig.create(**spec)
        await rig.until(lambda: rig.is_settled(3), "ready")
        assert _config_maps(rig) == [FIRST]
        for seconds in (40, 41):
            await _drain(rig, seconds)
            await asyncio.sleep(10)
            assert len(_config_maps(rig)) == 2, "the first ones, which stay, and the present ones"
        await run.end()

    rig.play(main)


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    "failpoint",
    ["before:ApplyChild", "after:ApplyChild", "after:ApplyChild#2", "after:EvictPod#2"],
)
def test_an_operator_crash_leaves_every_pod_its_settings(failpoint: str) -> None:
    rig = Rig()

    async def main() -> None:
        run = await rig.operator()
        rig.create()
        await rig.until(lambda: rig.is_settled(3), "ready")
        await run.end()
        crashing = await rig.operator(failpoint)
        rig.change(timeouts={**rig.cluster()["spec"]["timeouts"], "drain": "40s"})
        await crashing.crashed.wait()
        await crashing.end()
        assert _misled(rig) == []
        run = await rig.operator()
        await _drain(rig, 41)
        await run.end()

    rig.play(main)
