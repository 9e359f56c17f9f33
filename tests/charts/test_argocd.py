"""The health check for Argo CD, run by Lua on the statuses that the operator writes."""

from __future__ import annotations

import subprocess
from dataclasses import replace

import pytest
import yaml

from parti_operator.plan import plan
from tests.charts import crd
from tests.parti_operator.defaults import cluster_spec
from tests.parti_operator.plan.observations import NOW_MS, counts, observed, pod, quiet
from tests.parti_operator.plan.test_worker_problems import NO_DATABASE, sidecars
from tests.programs import program

pytestmark = pytest.mark.external
PATCH = crd.ROOT / "manifests" / "argocd" / "health.yaml"
# By default Argo CD gives a script no string library, so this one gets only `ipairs`.
RUNNER = """
local check = assert(loadstring({script}))
local health = setfenv(check, {{obj = {resource}, ipairs = ipairs}})()
io.write(health.status, " ", health.message)
"""
ROLLING = (pod(0, revision="old"), pod(1), pod(2))


def as_lua(value):
    if isinstance(value, dict):
        return "{" + ",".join(f"[{as_lua(k)}]={as_lua(v)}" for k, v in value.items()) + "}"
    if isinstance(value, list):
        return "{" + ",".join(map(as_lua, value)) + "}"
    if isinstance(value, str):
        return '"' + "".join(f"\\{byte:03d}" for byte in value.encode()) + '"'
    return str(value).lower()


def health(generation, **resource):
    [(key, script)] = yaml.safe_load(PATCH.read_text(encoding="utf-8"))["data"].items()
    spec = crd.definition()["spec"]
    assert key == f"resource.customizations.health.{spec['group']}_{spec['names']['kind']}"
    resource["metadata"] = {"generation": generation}
    source = RUNNER.format(script=as_lua(script), resource=as_lua(resource))
    command = [program("lua5.1"), "-"]
    return subprocess.check_output(command, input=source, text=True, timeout=30)


@pytest.mark.parametrize(
    ("seen", "expected"),
    [
        (quiet(), "Healthy Serving"),
        (observed(status={}, view=False, pods=(), sidecars={}), "Progressing Bootstrapping"),
        (quiet(pods=ROLLING), "Progressing RollingUpdate"),
        (counts(quiet(), free=2), "Progressing PartitionsUnowned: 2 partitions have no owner"),
        (quiet(pods=ROLLING, sidecars=sidecars(pod2=NO_DATABASE)), "Degraded RollStalled"),
        (quiet(sidecars=sidecars(pod2=NO_DATABASE)), "Progressing DatabaseUnavailable"),
        (replace(quiet(), cluster=cluster_spec(paused=True)), "Suspended Paused"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_the_health_follows_the_conditions(seen, expected):
    status = plan(seen, NOW_MS).status
    assert health(status["observedGeneration"], status=status).startswith(expected)


def test_a_missing_or_outdated_status_is_progressing():
    status = plan(quiet(), NOW_MS).status
    assert health(1).startswith("Progressing")
    assert health(status["observedGeneration"] + 1, status=status).startswith("Progressing")


def test_the_status_of_an_older_operator_is_judged_by_degraded():
    status = plan(quiet(sidecars=sidecars(pod2=NO_DATABASE)), NOW_MS).status
    older = [row for row in status["conditions"] if row["type"] not in ("Reconciling", "Stalled")]
    said = health(status["observedGeneration"], status={**status, "conditions": older})
    assert said.startswith("Degraded DatabaseUnavailable")
