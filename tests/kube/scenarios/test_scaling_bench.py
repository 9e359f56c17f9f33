"""The benchmark of scaling runs, at a size that only shows that it works and fails no request."""

import pytest

from tests.bench import scaling
from tests.bench.scaling import OURS, PEER, Work

pytestmark = [pytest.mark.slow_on_kube, pytest.mark.timeout(900)]
START, SHRINK = Work("start", "1", 6), Work("shrink", "1", 2)


@pytest.mark.usefixtures("installation")
def test_leaving_pods_terminate_together_and_fail_no_request(kubectl, images):
    timings = scaling.measure(kubectl, images.app, 1, (PEER, OURS), (START, SHRINK))
    [shrink] = timings[SHRINK, OURS]
    assert set(shrink.requests) == {"ok"}
    assert len(shrink.pods) == 4
    deleted_s = [pod["deleted"] for pod in shrink.pods]
    first_gone_s = min(pod["deleted"] + pod["gone"] for pod in shrink.pods)
    assert sum(at_s < first_gone_s for at_s in deleted_s) > 1, shrink.pods
    assert f"| shrink | {OURS} |" in scaling.report(timings)
    assert not scaling.misses(timings)
