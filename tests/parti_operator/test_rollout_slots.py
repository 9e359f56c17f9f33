"""An upgrade of the operator reaches the clusters in turns, whatever happens in between."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from parti_operator import names
from parti_operator.children import children, sidecar_image
from parti_operator.kube.api import (
    EVENT,
    PARTI_CLUSTER,
    POD,
    STATEFUL_SET,
    Kind,
    KubeError,
    Object,
)
from parti_operator.kube.cache import ClusterKey
from parti_operator.plan.model.rollout_order import NOT_IN_ROLLOUT, RolloutState
from parti_operator.reconcile.fleet import Fleet
from parti_operator.spec import parse
from tests.parti_operator.defaults import SIDECAR_IMAGE
from tests.parti_operator.memory_kube import Call
from tests.parti_operator.memory_sidecars import Process
from tests.parti_operator.rig import OperatorRun, Rig

NEW_IMAGE = "example/parti-sidecar:2"
PINNED_IMAGE = "example/parti-sidecar:pinned"
PINNED, CANARY = ("c02", "c05", "c11"), "c03"
QUICK = {"timeouts": {"failure": "20s"}}  # after which a roll that does not go on has stalled


class Upgrade:
    """Clusters that a released operator left, and a watch over who changes when."""

    def __init__(self, clusters: int = 5) -> None:
        self.rig = Rig()
        self.names = [f"c{number:02}" for number in range(clusters)]
        others = (name for name in self.names if name not in (*PINNED, CANARY))
        self.in_turn = [CANARY, *others]
        self.order: list[str] = []  # clusters, as the first of their pods went
        self.at_once = 0  # at most
        self._former: dict[str, set[str]] = {}  # uids of pods

    def play(self, script: Callable[[], Awaitable[None]]) -> None:
        async def main() -> None:
            await self._prepare()
            self.rig.kube.on_write.append(self._see)
            await script()

        self.rig.play(main)

    async def _prepare(self) -> None:
        run = await self.rig.operator()
        for name in self.names:
            pin = {"sidecar": {"image": PINNED_IMAGE}} if name in PINNED else {}
            self.rig.create(name, **QUICK, **pin)
        canary = {"metadata": {"labels": {names.CANARY_LABEL: "true"}}}
        self.rig.kube.edit(PARTI_CLUSTER, "shop", CANARY, canary)
        await self.rig.until(lambda: self.settled(*self.names), "ready")
        await run.end()
        for name in self.names:
            _write_as_released(self.rig, name)
            self._former[name] = self.uids(name)

    def lose_workers(self, *clusters: str) -> None:
        """Their applications attach to no sidecar, now or later."""
        sidecars, groups = self.rig.sidecars, {f"shop/{name}" for name in clusters}
        start = sidecars.start

        def start_alone(process: Process) -> None:
            process.has_worker = process.group not in groups
            start(process)

        sidecars.start = start_alone  # type: ignore[method-assign]
        for process in sidecars.processes.values():
            process.has_worker = process.has_worker and process.group not in groups
        for cluster in sidecars.clusters.values():
            if cluster.group in groups:
                cluster.owners = [0] * len(cluster.owners)

    def _see(self, kind: Kind, object_: Object, event: str) -> None:
        """A pod comes or goes: how many clusters are under way?"""
        name = object_["metadata"]["name"].partition("-")[0]
        if kind != POD or event == "MODIFIED" or name in self.order:
            return
        self.order.append(name)
        under_way = [each for each in self.order if not self.is_done(each)]
        self.at_once = max(self.at_once, len(under_way))

    def pods(self, name: str) -> list[Object]:
        found = (self.rig.kube.find(POD, "shop", names.pod(name, o)) for o in range(4))
        return [pod for pod in found if pod is not None]

    def uids(self, name: str) -> set[str]:
        return {pod["metadata"]["uid"] for pod in self.pods(name)}

    def images(self, name: str) -> set[str]:
        """Of the sidecars that run."""
        return {sidecar_image(pod) for pod in self.pods(name)}

    def settled(self, *clusters: str) -> bool:
        status = self.rig.status
        return all(status(n).get("clusterID") and self.rig.is_settled(3, n) for n in clusters)

    def is_done(self, name: str) -> bool:
        """No pod of before is left, and all is well."""
        return self._former[name].isdisjoint(self.uids(name)) and self.settled(name)

    def is_upgraded(self) -> bool:
        if len(self.order) < len(self.in_turn):
            return False
        upgraded = all(self.images(name) == {NEW_IMAGE} for name in self.in_turn)
        return upgraded and self.settled(*self.names)

    def assert_done_in_turns(self) -> None:
        assert self.order == self.in_turn
        assert self.at_once == 1
        for name in set(PINNED) & set(self.names):
            assert self.uids(name) == self._former[name], "who names an image keeps the pods"
        assert self.rig.harness.partitions_lost == 0

    def said(self, name: str, kind: str = "UpToDate") -> tuple[str, str, str]:
        rows = self.rig.status(name)["conditions"]
        return next((r["status"], r["reason"], r["message"]) for r in rows if r["type"] == kind)


def _write_as_released(rig: Rig, name: str) -> None:
    """The StatefulSet as parti 0.1 writes it, without marks."""
    found = rig.kube.find(STATEFUL_SET, "shop", name)
    assert found is not None
    made = children(parse(rig.cluster(name), SIDECAR_IMAGE), replicas=3, claim_size="1Gi")[-1]
    assert made["spec"]["template"] == found["spec"]["template"]
    gone = dict.fromkeys(found["metadata"]["annotations"])
    annotations = {**gone, **made["metadata"]["annotations"]}
    rig.kube.edit(STATEFUL_SET, "shop", name, {"metadata": {"annotations": annotations}})


def test_a_release_reaches_one_cluster_after_the_other() -> None:
    upgrade = Upgrade(clusters=12)

    async def script() -> None:
        run = await upgrade.rig.operator(image=NEW_IMAGE)
        await upgrade.rig.until(upgrade.is_upgraded, "upgraded", within_s=900)
        upgrade.assert_done_in_turns()
        await asyncio.sleep(10)
        assert {upgrade.said(name) for name in upgrade.names} == {("True", "AsReleased", "")}
        await run.end()

    upgrade.play(script)


def test_as_many_at_a_time_as_are_allowed() -> None:
    upgrade = Upgrade()

    async def script() -> None:
        upgrade.rig.rolls_max = 2
        run = await upgrade.rig.operator(image=NEW_IMAGE)
        await upgrade.rig.until(upgrade.is_upgraded, "upgraded", within_s=900)
        assert upgrade.at_once == 2
        await run.end()

    upgrade.play(script)


def test_a_cluster_that_stalls_holds_up_all_others_and_both_say_so() -> None:
    upgrade = Upgrade()
    kube = upgrade.rig.kube

    async def script() -> None:
        run = await upgrade.rig.operator(image=NEW_IMAGE)
        await upgrade.rig.until(lambda: len(upgrade.order) == 2, "the second turn")
        kube.evictions_allowed = False
        await asyncio.sleep(120)
        assert upgrade.order == upgrade.in_turn[:2]
        stalled, *others = upgrade.in_turn[1:]
        assert "2 clusters wait for their turn behind" in upgrade.said(stalled, "Degraded")[2]
        told = [e for e in kube.all(EVENT) if e["reason"] == "RollWaiting"]
        assert {event["involvedObject"]["name"] for event in told} == {stalled}
        for name in others:
            assert upgrade.said(name)[2].endswith(f": held up by shop/{stalled}")
        kube.evictions_allowed = True
        await upgrade.rig.until(upgrade.is_upgraded, "upgraded", within_s=900)
        upgrade.assert_done_in_turns()
        await run.end()

    upgrade.play(script)


def test_clusters_that_were_not_ready_before_hold_up_nobody() -> None:
    """Neither each other nor, at the next release, the healthy ones."""
    upgrade = Upgrade()
    upgraded = [name for name in upgrade.names if name not in PINNED]

    async def script() -> None:
        upgrade.lose_workers("c00", "c01")
        for image in (NEW_IMAGE, "example/parti-sidecar:3"):
            run = await upgrade.rig.operator(image=image)
            await upgrade.rig.until(
                lambda image=image: all(upgrade.images(name) == {image} for name in upgraded),  # type: ignore[misc]
                "upgraded",
                within_s=900,
            )
            await asyncio.sleep(10)
            assert {upgrade.said(name)[1] for name in upgraded} == {"AsReleased"}
            await run.end()

    upgrade.play(script)


def test_a_cluster_whose_pods_somebody_refuses_is_named_to_all_others() -> None:
    """A policy of its namespace, say, that does not know the new image."""
    upgrade = Upgrade()

    def refuse(call: Call) -> None:
        if (call.verb, call.kind, call.name) == ("apply", STATEFUL_SET, CANARY):
            raise KubeError(403, "Forbidden", "images have to come from another registry")

    async def script() -> None:
        upgrade.rig.kube.rules.append(refuse)
        run = await upgrade.rig.operator(image=NEW_IMAGE)
        await asyncio.sleep(240)
        assert upgrade.order == []
        assert "another registry" in upgrade.said(CANARY, "Degraded")[2]
        for name in upgrade.in_turn[1:]:
            assert upgrade.said(name)[2].endswith(f": held up by shop/{CANARY}")
        await run.end()

    upgrade.play(script)


@pytest.mark.parametrize("how", ["paused", "without workers"])
def test_whoever_waits_is_told_for_whom(how: str) -> None:
    upgrade = Upgrade()

    async def script() -> None:
        run = await upgrade.rig.operator(image=NEW_IMAGE)
        await upgrade.rig.until(lambda: len(upgrade.order) == 2, "the second turn")
        begun, *others = upgrade.in_turn[1:]
        if how == "paused":
            upgrade.rig.change(begun, paused=True)
        else:
            upgrade.lose_workers(begun)
        await asyncio.sleep(240)
        assert upgrade.order == upgrade.in_turn[:2]
        for name in others:
            assert upgrade.said(name)[2].endswith(f": held up by shop/{begun}")
        await run.end()

    upgrade.play(script)


@pytest.mark.parametrize("seed", range(2))
def test_operators_that_die_in_the_middle_do_not_break_the_turns(seed: int) -> None:
    upgrade, chance = Upgrade(), random.Random(seed)

    async def script() -> None:
        while not upgrade.is_upgraded():
            action = chance.choice(["ApplyChild", "EvictPod", "SetIntent", "TransferLeader"])
            failpoint = f"{chance.choice(['before', 'after'])}:{action}#{chance.randint(1, 12)}"
            run = await upgrade.rig.operator(failpoint, image=NEW_IMAGE)
            await _first(run.crashed.wait(), asyncio.sleep(chance.uniform(1, 60)))
            await run.end()
        upgrade.assert_done_in_turns()

    upgrade.play(script)


async def _first(*waits: Any) -> None:
    tasks = [asyncio.ensure_future(each) for each in waits]
    await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    for task in tasks:
        task.cancel()


async def _without_turns(upgrade: Upgrade) -> OperatorRun:
    upgrade.rig.rolls_max = 0
    run = await upgrade.rig.operator(image=NEW_IMAGE)
    await asyncio.sleep(20)
    return run


def test_an_operator_that_gives_no_turns_changes_no_pod() -> None:
    upgrade = Upgrade()

    async def script() -> None:
        run = await _without_turns(upgrade)
        assert upgrade.order == []
        status, reason, text = upgrade.said("c00")
        assert (status, reason) == ("False", "WaitsForTurn")
        assert "rolls.max is 0" in text
        assert upgrade.said("c02")[0] == "True"
        await run.end()

    upgrade.play(script)


def test_a_cluster_that_goes_before_it_was_looked_at_holds_up_nobody() -> None:
    woken: list[ClusterKey] = []
    there = ["a", "b", "c"]
    fleet = Fleet(rolls_max=1, count=lambda: len(there), wake=woken.append)
    first, second, new = (ClusterKey("shop", name) for name in there)
    fleet.update(second, RolloutState(waits=True))
    fleet.update(first, NOT_IN_ROLLOUT)
    assert woken == []
    there.pop()
    fleet.forget(new)
    assert woken == [second]
    assert fleet.slot(second).granted


def test_what_people_change_goes_at_once_and_brings_no_release_along() -> None:
    upgrade = Upgrade()
    rig = upgrade.rig

    async def script() -> None:
        run = await _without_turns(upgrade)
        template = {"spec": {"containers": [{"name": "app", "image": "app:2"}]}}
        rig.change("c00", template=template)
        await rig.until(lambda: upgrade.is_done("c00"), "rolled")
        assert upgrade.images("c00") == {SIDECAR_IMAGE}
        rig.change("c01", replicas=4)
        await rig.until(lambda: rig.is_settled(4, "c01"), "scaled")
        assert upgrade.images("c01") == {SIDECAR_IMAGE}
        rig.change("c04", sidecar={"image": NEW_IMAGE})  # a canary by its spec
        await rig.until(lambda: upgrade.images("c04") == {NEW_IMAGE}, "rolled")
        assert upgrade.order == ["c00", "c01", "c04"]
        await run.end()

    upgrade.play(script)


def test_a_release_that_changes_more_than_the_image_waits_as_well(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Not even a cluster that is scaled meanwhile gets other pods."""
    upgrade = Upgrade()
    rig = upgrade.rig

    async def script() -> None:
        monkeypatch.setattr("parti_operator.children.sidecar_container._LIVENESS_PERIOD_S", 11)
        run = await _without_turns(upgrade)
        rig.change("c01", replicas=4)
        await rig.until(lambda: rig.is_settled(4, "c01"), "scaled")
        await asyncio.sleep(10)
        assert upgrade.order == ["c01"]
        assert {_period(pod) for pod in rig.kube.all(POD)} == {10}
        await run.end()

    upgrade.play(script)


def _period(pod: Object) -> int:
    period: int = pod["spec"]["initContainers"][0]["livenessProbe"]["periodSeconds"]
    return period
