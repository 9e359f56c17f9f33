"""The health check for Argo CD, run by Lua on the statuses that the operator writes."""

from dataclasses import replace

import pytest

from parti_operator.plan import plan
from tests.charts.argocd_health import health
from tests.parti_operator.defaults import cluster_spec
from tests.parti_operator.plan.observations import NOW_MS, counts, observed, pod, quiet
from tests.parti_operator.plan.worker_observations import NO_DATABASE, sidecars

pytestmark = pytest.mark.external
ROLLING = (pod(0, revision="old"), pod(1), pod(2))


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


def test_a_cause_that_holds_up_no_pipeline_is_still_degraded():
    status = plan(quiet(), NOW_MS).status
    frozen = {"type": "Degraded", "status": "True", "reason": "WorkerFrozen"}
    said = health(status["observedGeneration"], status={**status, "conditions": [frozen]})
    assert said.startswith("Degraded WorkerFrozen")
