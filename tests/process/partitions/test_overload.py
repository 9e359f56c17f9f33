"""The situations of the overload benchmark, in their short forms, for every real SDK."""

import pytest

from tests.bench.overload import computing
from tests.bench.overload.service import all_kinds
from tests.bench.overload.situations import SITUATIONS, Trial

pytestmark = [pytest.mark.process, pytest.mark.timeout(400)]

FOR_EACH_CHANGE = {("python", "slow_member"), ("python-keys", "hot_key")}


def rows():
    for name, kind in all_kinds().items():
        # Its comparison with a release needs a quiet machine.
        for situation in (each for each in kind.situations if each != "keeping_up"):
            marks = [pytest.mark.external] if kind.external else []
            marks += [] if (name, situation) in FOR_EACH_CHANGE else [pytest.mark.long]
            yield pytest.param(kind, situation, marks=marks, id=f"{name}-{situation}")


@pytest.mark.parametrize(("kind", "situation"), list(rows()))
async def test_a_cluster_keeps_doing_useful_work(kind, situation):
    await SITUATIONS[situation](trial := Trial(kind, brief=True))
    assert trial.lines
    assert not trial.misses


@pytest.mark.alone
@pytest.mark.external
@pytest.mark.parametrize(
    "kind",
    [
        pytest.param(name, marks=[] if name in ("plain", "entities") else [pytest.mark.long])
        for name in computing.KINDS
    ],
)
async def test_handlers_that_compute_keep_answering(kind):
    work_ms = 50 if kind == "plain" else 20  # 32 threads end calls of 20 ms within the timeout
    ((_, share),) = await computing.run_kind(kind, [work_ms], [3], is_busy=True)
    # A busy machine's capacity changes during the run. A collapse leaves almost no answer.
    assert share > 0.2
