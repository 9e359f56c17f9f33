"""Setting some of the sidecar's resources keeps the defaults of the others."""

from typing import Any

import pytest

from parti_operator.kube.api import STATEFUL_SET
from parti_operator.spec.sidecar_resources import DEFAULTS, filled
from tests.parti_operator.defaults import cluster_spec, crd_schema
from tests.parti_operator.rig import Rig

CASES: dict[str, tuple[dict[str, Any], dict[str, Any], dict[str, Any]]] = {
    # given -> requests, limits
    "nothing": ({}, {"cpu": "100m", "memory": "128Mi"}, {"memory": "512Mi"}),
    "more cpu": (
        {"requests": {"cpu": "250m"}},
        {"cpu": "250m", "memory": "128Mi"},
        {"memory": "512Mi"},
    ),
    "a limit of cpu": (
        {"limits": {"cpu": 1}},
        {"cpu": "100m", "memory": "128Mi"},
        {"cpu": 1, "memory": "512Mi"},
    ),
    "a lower limit": (
        {"limits": {"memory": "64Mi"}},
        {"cpu": "100m", "memory": "64Mi"},
        {"memory": "64Mi"},
    ),
    "a larger request": (
        {"requests": {"memory": "1Gi"}},
        {"cpu": "100m", "memory": "1Gi"},
        {"memory": "1Gi"},
    ),
    "no limits": ({"limits": {}}, {"cpu": "100m", "memory": "128Mi"}, {}),
}


@pytest.mark.parametrize("case", CASES.values(), ids=CASES.keys())
def test_each_amount_has_its_own_default(
    case: tuple[dict[str, Any], dict[str, Any], dict[str, Any]],
) -> None:
    given, requests, limits = case
    stored = cluster_spec(sidecar={"resources": given}).sidecar.resources
    assert filled(stored) == {"requests": requests, "limits": limits}


def test_the_defaults_are_those_of_the_crd() -> None:
    sidecar = crd_schema()["properties"]["spec"]["properties"]["sidecar"]
    fields = sidecar["properties"]["resources"]["properties"]
    assert {name: field["default"] for name, field in fields.items()} == DEFAULTS


@pytest.mark.slow
def test_pods_that_ask_for_more_cpu_keep_their_memory() -> None:
    rig = Rig()

    async def script() -> None:
        run = await rig.operator()
        rig.create(sidecar={"resources": {"requests": {"cpu": "250m"}}})
        await rig.until(lambda: rig.is_settled(3), "ready")
        await run.end()

    rig.play(script)
    [pods] = rig.kube.all(STATEFUL_SET)
    [sidecar] = pods["spec"]["template"]["spec"]["initContainers"]
    assert sidecar["resources"]["requests"] == {"cpu": "250m", "memory": "128Mi"}


@pytest.mark.slow_cases
@pytest.mark.parametrize("case", ["a lower limit", "a larger request"])
def test_defaults_never_conflict_with_the_resources_of_a_pinned_image(case: str) -> None:
    """Kubernetes refuses a request above its limit."""
    given, requests, limits = CASES[case]
    rig = Rig()

    async def script() -> None:
        await rig.operator()
        rig.create(sidecar={"image": "example/sidecar:pinned", "resources": given})
        await rig.until(lambda: rig.is_settled(3), "ready")

    rig.play(script)
    [pods] = rig.kube.all(STATEFUL_SET)
    [sidecar] = pods["spec"]["template"]["spec"]["initContainers"]
    assert sidecar["resources"] == {"requests": requests, "limits": limits}
