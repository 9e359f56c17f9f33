"""How long a whole operator takes to scale down and to roll, in virtual time.

A change lasts until the status reports the cluster as ready with exactly the wanted pods.
"""

import asyncio
from functools import cache

import pytest

from parti_operator.kube.api import POD
from tests.parti_operator.timed_harness import GONE_MS, READY_MS, TimedRig

pytestmark = pytest.mark.slow
NEXT = {"spec": {"containers": [{"name": "app", "image": "app:2"}]}}
LARGEST = pytest.param(200, marks=[pytest.mark.long, pytest.mark.timeout(900)])


@cache
def seconds(replicas, *, to=0, batch=""):
    """Return the duration of a scale-down `to` so many pods, or else of a roll."""
    rig, took_s = TimedRig(), []

    async def main():
        operator = await rig.operator()
        rig.create(replicas=replicas, rollingUpdate={"maxUnavailable": batch} if batch else {})
        await rig.until(lambda: rig.is_settled(replicas), "ready")
        await asyncio.sleep(10)
        old = {pod["metadata"]["uid"] for pod in rig.kube.all(POD)}

        def is_done():
            if not rig.is_settled(to or replicas):
                return False
            pods = {pod["metadata"]["uid"] for pod in rig.kube.all(POD)}
            return len(pods) == to if to else not pods & old

        rig.change(**({"replicas": to} if to else {"template": NEXT}))
        took_s.append(await rig.until(is_done, "done", within_s=3_000))
        await operator.end()

    rig.play(main)
    assert rig.harness.partitions_lost == 0
    return took_s[0]


def test_a_scale_down_takes_little_longer_than_one_pod_needs_to_stop():
    assert seconds(8, to=3) < 2 * GONE_MS / 1000


def test_a_roll_waits_little_between_two_pods():
    assert seconds(5) / 5 < (GONE_MS + READY_MS) / 1000 + 2


@pytest.mark.parametrize("replicas", [30, LARGEST])
def test_a_large_scale_down_takes_at_most_three_times_as_long_as_a_small_one(replicas):
    assert seconds(replicas, to=replicas // 10) <= 3 * seconds(8, to=3)


@pytest.mark.parametrize("replicas", [LARGEST])
def test_a_large_roll_in_quarters_takes_at_most_six_times_as_long_as_one_of_five_pods(replicas):
    assert seconds(replicas, batch="25%") <= 6 * seconds(5)


def test_batches_shorten_the_roll_of_a_dozen_pods():
    assert seconds(12, batch="50%") <= 1.6 * seconds(5)
