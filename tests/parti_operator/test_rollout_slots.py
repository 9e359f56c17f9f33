"""An operator upgrade reaches the clusters one rollout slot at a time, despite faults."""

import asyncio
import random
from collections.abc import Awaitable, Callable
from importlib import import_module
from typing import Any
from unittest.mock import patch

import pytest

from parti_operator import names
from parti_operator.children import sidecar_image
from parti_operator.kube.api import (
    CONFIG_MAP,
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
from tests.parti_operator.defaults import NEW_IMAGE, PINNED_IMAGE, SIDECAR_IMAGE
from tests.parti_operator.memory_kube import Call
from tests.parti_operator.memory_sidecars import Process
from tests.parti_operator.rig import OperatorRun, Rig

config_map_module = import_module("parti_operator.children.config_map")
PINNED, CANARY = ("c02", "c05", "c11"), "c03"
QUICK = {"timeouts": {"failure": "20s"}}  # a roll without progress stalls after this


class Upgrade:
    """Sets up clusters, and records the order in which they are rolled."""

    def __init__(self, clusters: int = 5) -> None:
        self.rig = Rig()
        self.names = [f"c{number:02}" for number in range(clusters)]
        others = (name for name in self.names if name not in (*PINNED, CANARY))
        self.expected_order = [CANARY, *others]
        self.order: list[str] = []  # clusters, in the order of their first pod change
        self.at_once = 0  # the most clusters that were rolling at once
        self._former: dict[str, set[str]] = {}  # original pod UIDs, by cluster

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
            self._former[name] = self.uids(name)

    def lose_workers(self, *clusters: str) -> None:
        """Detach the workers of these clusters from all current and future sidecars."""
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
        """On a pod's creation or deletion, record its cluster and how many are rolling."""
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
        """Return the sidecar images of a cluster's current pods."""
        return {sidecar_image(pod) for pod in self.pods(name)}

    def settled(self, *clusters: str) -> bool:
        status = self.rig.status
        return all(status(n).get("clusterID") and self.rig.is_settled(3, n) for n in clusters)

    def is_done(self, name: str) -> bool:
        """Return whether all original pods of the cluster are replaced and it is ready."""
        return self._former[name].isdisjoint(self.uids(name)) and self.settled(name)

    def is_upgraded(self) -> bool:
        if len(self.order) < len(self.expected_order):
            return False
        upgraded = all(self.images(name) == {NEW_IMAGE} for name in self.expected_order)
        return upgraded and self.settled(*self.names)

    def assert_done_in_order(self) -> None:
        assert self.order == self.expected_order
        assert self.at_once == 1
        for name in set(PINNED) & set(self.names):
            assert self.uids(name) == self._former[name], "a pinned image keeps its pods"
        assert self.rig.harness.partitions_lost == 0

    def condition(self, name: str, kind: str = "UpToDate") -> tuple[str, str, str]:
        rows = self.rig.status(name)["conditions"]
        return next((r["status"], r["reason"], r["message"]) for r in rows if r["type"] == kind)


@pytest.mark.slow
def test_a_release_reaches_one_cluster_after_the_other() -> None:
    upgrade = Upgrade(clusters=12)

    async def script() -> None:
        run = await upgrade.rig.operator(image=NEW_IMAGE)
        await upgrade.rig.until(upgrade.is_upgraded, "upgraded", within_s=900)
        upgrade.assert_done_in_order()
        await asyncio.sleep(10)
        assert {upgrade.condition(name) for name in upgrade.names} == {("True", "AsReleased", "")}
        await run.end()

    upgrade.play(script)


@pytest.mark.slow
def test_rolls_max_limits_concurrent_rollouts() -> None:
    upgrade = Upgrade()

    async def script() -> None:
        upgrade.rig.rolls_max = 2
        run = await upgrade.rig.operator(image=NEW_IMAGE)
        await upgrade.rig.until(upgrade.is_upgraded, "upgraded", within_s=900)
        assert upgrade.at_once == 2
        await run.end()

    upgrade.play(script)


@pytest.mark.slow
def test_a_stalled_cluster_blocks_the_others_and_all_report_it() -> None:
    upgrade = Upgrade()
    kube = upgrade.rig.kube

    async def script() -> None:
        run = await upgrade.rig.operator(image=NEW_IMAGE)
        await upgrade.rig.until(lambda: len(upgrade.order) == 2, "the second slot")
        kube.evictions_allowed = False
        await asyncio.sleep(120)
        assert upgrade.order == upgrade.expected_order[:2]
        stalled, *others = upgrade.expected_order[1:]
        assert "2 clusters wait for a rollout slot" in upgrade.condition(stalled, "Degraded")[2]
        events = [e for e in kube.all(EVENT) if e["reason"] == "RollWaiting"]
        assert {event["involvedObject"]["name"] for event in events} == {stalled}
        for name in others:
            assert upgrade.condition(name)[2].endswith(f": held up by shop/{stalled}")
        kube.evictions_allowed = True
        await upgrade.rig.until(upgrade.is_upgraded, "upgraded", within_s=900)
        upgrade.assert_done_in_order()
        await run.end()

    upgrade.play(script)


@pytest.mark.slow
def test_clusters_that_were_already_unready_block_no_other() -> None:
    """They block neither each other nor, in the next upgrade, the healthy clusters."""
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
            assert {upgrade.condition(name)[1] for name in upgraded} == {"AsReleased"}
            await run.end()

    upgrade.play(script)


@pytest.mark.slow
def test_a_cluster_whose_template_is_rejected_is_named_as_the_blocker() -> None:
    """For example, an admission policy in its namespace does not allow the new image."""
    upgrade = Upgrade()

    def refuse(call: Call) -> None:
        if (call.verb, call.kind, call.name) == ("apply", STATEFUL_SET, CANARY):
            raise KubeError(403, "Forbidden", "images have to come from another registry")

    async def script() -> None:
        upgrade.rig.kube.rules.append(refuse)
        run = await upgrade.rig.operator(image=NEW_IMAGE)
        await asyncio.sleep(240)
        assert upgrade.order == []
        assert "another registry" in upgrade.condition(CANARY, "Degraded")[2]
        for name in upgrade.expected_order[1:]:
            assert upgrade.condition(name)[2].endswith(f": held up by shop/{CANARY}")
        await run.end()

    upgrade.play(script)


@pytest.mark.slow
@pytest.mark.parametrize("how", ["paused", "without workers"])
def test_waiting_clusters_name_their_blocker(how: str) -> None:
    upgrade = Upgrade()

    async def script() -> None:
        run = await upgrade.rig.operator(image=NEW_IMAGE)
        await upgrade.rig.until(lambda: len(upgrade.order) == 2, "the second slot")
        begun, *others = upgrade.expected_order[1:]
        if how == "paused":
            upgrade.rig.change(begun, paused=True)
        else:
            upgrade.lose_workers(begun)
        await asyncio.sleep(240)
        assert upgrade.order == upgrade.expected_order[:2]
        for name in others:
            assert upgrade.condition(name)[2].endswith(f": held up by shop/{begun}")
        await run.end()

    upgrade.play(script)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
def test_operator_crashes_do_not_break_the_rollout_order(seed: int) -> None:
    upgrade, chance = Upgrade(), random.Random(seed)

    async def script() -> None:
        while not upgrade.is_upgraded():
            action = chance.choice(["ApplyChild", "EvictPod", "SetIntent", "TransferLeader"])
            failpoint = f"{chance.choice(['before', 'after'])}:{action}#{chance.randint(1, 12)}"
            run = await upgrade.rig.operator(failpoint, image=NEW_IMAGE)
            await _first(run.crashed.wait(), asyncio.sleep(chance.uniform(1, 60)))
            await run.end()
        upgrade.assert_done_in_order()

    upgrade.play(script)


async def _first(*waits: Any) -> None:
    tasks = [asyncio.ensure_future(each) for each in waits]
    await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    for task in tasks:
        task.cancel()


async def _without_slots(upgrade: Upgrade) -> OperatorRun:
    upgrade.rig.rolls_max = 0
    run = await upgrade.rig.operator(image=NEW_IMAGE)
    await asyncio.sleep(20)
    return run


@pytest.mark.slow
def test_rolls_max_zero_changes_no_pod() -> None:
    upgrade = Upgrade()

    async def script() -> None:
        run = await _without_slots(upgrade)
        assert upgrade.order == []
        status, reason, text = upgrade.condition("c00")
        assert (status, reason) == ("False", "WaitsForTurn")
        assert "rolls.max is 0" in text
        assert upgrade.rig.status("c00")["rolloutsDisabled"]
        assert upgrade.condition("c02")[0] == "True"
        await run.end()

    upgrade.play(script)


def test_a_cluster_deleted_before_its_first_pass_blocks_no_slot() -> None:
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


@pytest.mark.slow
def test_a_spec_change_applies_at_once_without_the_upgrade() -> None:
    upgrade = Upgrade()
    rig = upgrade.rig

    async def script() -> None:
        run = await _without_slots(upgrade)
        template = {"spec": {"containers": [{"name": "app", "image": "app:2"}]}}
        rig.change("c00", template=template)
        await rig.until(lambda: upgrade.is_done("c00"), "rolled")
        assert upgrade.images("c00") == {SIDECAR_IMAGE}
        rig.change("c01", replicas=4)
        await rig.until(lambda: rig.is_settled(4, "c01"), "scaled")
        assert upgrade.images("c01") == {SIDECAR_IMAGE}
        rig.change("c04", sidecar={"image": NEW_IMAGE})  # upgrade this one by pinning the image
        await rig.until(lambda: upgrade.images("c04") == {NEW_IMAGE}, "rolled")
        assert upgrade.order == ["c00", "c01", "c04"]
        await run.end()

    upgrade.play(script)


@pytest.mark.slow
def test_a_release_that_changes_more_than_the_image_waits_as_well(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Even a cluster that is scaled meanwhile keeps its pod template."""
    upgrade = Upgrade()
    rig = upgrade.rig

    async def script() -> None:
        monkeypatch.setattr("parti_operator.children.sidecar_container._LIVENESS_PERIOD_S", 11)
        run = await _without_slots(upgrade)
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


@pytest.mark.slow
def test_a_release_that_changes_all_pods_rolls_a_pinned_image_once_in_its_slot() -> None:
    """The operator before it gives the pods another port and another key in their settings."""
    rig, pods = Rig(), set()
    text = config_map_module.shared_settings

    async def script() -> None:
        with (
            patch.object(names, "PEER_PORT_NAME", "former"),
            patch.object(config_map_module, "shared_settings", lambda x: text(x) | {"former": 1}),
        ):
            run = await rig.operator()
            rig.create(sidecar={"image": PINNED_IMAGE})
            await rig.until(lambda: rig.is_settled(3), "ready")
            await run.end()
        rig.kube.on_write.append(lambda kind, x, _: kind == POD and pods.add(x["metadata"]["uid"]))
        mounted, rig.rolls_max = rig.kube.find(CONFIG_MAP, "shop", "orders-sidecar"), 0
        run = await rig.operator()
        await asyncio.sleep(100)
        assert (pods, rig.kube.find(CONFIG_MAP, "shop", "orders-sidecar")) == (set(), mounted)
        await run.end()
        rig.rolls_max = 1
        await rig.operator()
        await asyncio.sleep(200)
        assert (len(pods), rig.is_settled(3), rig.harness.partitions_lost) == (6, True, 0)
        assert "former" not in str(list(rig.kube.all(POD)))

    rig.play(script)
