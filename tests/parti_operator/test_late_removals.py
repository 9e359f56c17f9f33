"""A late eviction or deletion continues only while new observations lead to it."""

import asyncio
from types import SimpleNamespace
from unittest import mock

import pytest

from parti_operator.kube import client
from parti_operator.kube.api import PARTI_CLUSTER, POD
from tests.parti_operator.rig import Rig

HANGS_S = 999


class LateRig(Rig):
    """A rig whose removals of pods pass the real client, and take these times; the last repeats."""

    def __init__(self, *delays_s):
        super().__init__()
        self.sent, self.removed = [], []
        self._delays_s = list(delays_s)
        with mock.patch.multiple(client, ApiClient=mock.DEFAULT, DynamicClient=lambda _: self):
            self._client = client.Kube(None, lambda *_: None)

    async def request(self, method, path, **_):
        pod = path.removesuffix("/eviction").rpartition("/")[2]
        self.sent.append((method, pod))
        await asyncio.sleep(self._delays_s.pop(0) if self._delays_s[1:] else self._delays_s[0])
        self.removed.append(pod)
        self.kube.begin_removal(POD, "shop", pod, force=False)
        return SimpleNamespace(json=mock.AsyncMock())

    async def begin_roll(self, **spec):
        """Start a roll of three voters, and return the operator at its first removal of a pod."""
        run = await self.operator()
        self.create(**spec)
        await self.until(lambda: self.is_settled(3), "settled")
        delete = self.kube.delete
        self.kube.evict = self._client.evict
        self.kube.delete = lambda kind, *names, **how: (
            self._client.delete if kind == POD else delete
        )(kind, *names, **how)
        self.change(timeouts={"drain": "25s"})
        await self.until(lambda: self.sent, "requested")
        return run


def kill_another_voter(rig):
    _, going = rig.sent[0]
    other = [pod for pod in rig.kube.all(POD) if pod["metadata"]["name"] != going][-1]
    rig.harness.kill_node(other["spec"]["nodeName"])


def fail_reads(rig):
    """The status of a read must not pass for that of the removal, to which 404 means done."""
    rig.kube.fail("list", "pods", 404, times=1_000)


def break_spec(rig):
    rig.change(timeouts={"drain": "soon"})


def delete_cluster(rig):
    rig.kube.remove(PARTI_CLUSTER, "shop", "orders")


@pytest.mark.slow
@pytest.mark.parametrize(("budget", "method"), [(1, "post"), (0, "delete")])
@pytest.mark.parametrize(
    ("delays_s", "fault_s", "fault"),
    [
        ((HANGS_S, 0), 1, kill_another_voter),
        ((HANGS_S, HANGS_S, 0), 7, kill_another_voter),
        ((25,), 12, kill_another_voter),
        ((HANGS_S, 0), 1, fail_reads),
        ((HANGS_S, 0), 1, break_spec),
        ((HANGS_S, 0), 1, delete_cluster),
    ],
)
def test_no_pod_is_removed_on_an_outdated_observation(delays_s, fault_s, budget, method, fault):
    rig = LateRig(*delays_s)
    failed = {"action": "EvictPod" if budget else "DeletePod", "outcome": "failed"}

    async def script():
        run = await rig.begin_roll(disruption={"maxUnavailable": budget})
        await asyncio.sleep(fault_s)
        fault(rig)
        await asyncio.sleep(5)
        assert run.metrics.registry.get_sample_value("parti_operator_actions_total", failed) == 1
        await asyncio.sleep(35)

    rig.play(script)
    first_method, pod = rig.sent[0]
    assert first_method == method
    assert pod not in rig.removed


@pytest.mark.slow
@pytest.mark.parametrize("budget", [1, 0])
@pytest.mark.parametrize(
    ("delays_s", "takes_s"),
    [((HANGS_S, 0), 5), ((HANGS_S, HANGS_S, HANGS_S, 0), 15), ((8,), 8), ((25,), 25)],
)
def test_a_roll_continues_past_late_removals(delays_s, takes_s, budget):
    rig = LateRig(*delays_s)

    async def script():
        await rig.begin_roll(disruption={"maxUnavailable": budget})
        assert await rig.until(lambda: rig.removed, "removed") == pytest.approx(takes_s, abs=0.2)
        await rig.until(lambda: len(rig.removed) == 3 and rig.is_settled(3), "rolled")

    rig.play(script)
