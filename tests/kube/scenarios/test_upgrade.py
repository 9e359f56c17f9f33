"""Upgrade from the released chart and roll back, under load, as in docs/run/upgrades.md.

One cluster pins the released sidecar image and runs without TLS. The other has the defaults.
"""

from collections.abc import Callable, Iterator

import pytest

from parti_operator import names
from tests.kube.clusters import Cluster
from tests.kube.parti_images import Images
from tests.kube.proxy import Reader
from tests.kube.scenarios.encryption import STEPS_DEADLINE_S, encrypted, kill_operator, mode
from tests.kube.scenarios.fleet import CHART, HELM_DEADLINE_S, Fleet, images_of
from tests.kube.scenarios.harness import Document, Harness, is_ending
from tests.kube.scenarios.objects import NAME, SIDECAR
from tests.kube.scenarios.server_fleet import released_fleet
from tests.kube.scenarios.table import Table
from tests.kube.testbed.api import condition
from tests.parti_operator.tls_harness import sources_of
from tests.released.programs import LAST_VERSION

ROLLED_DEADLINE_S = 600.0  # for two clusters, one after the other
PLAINTEXT = {"enabled": False}

pytestmark = [pytest.mark.slow_on_kube, pytest.mark.timeout(1_800)]


@pytest.fixture(scope="module")
def fleet(
    cluster: Cluster,
    api: Reader,
    images: Images,
    table: Table,
    tmp_path_factory: pytest.TempPathFactory,
) -> Iterator[Fleet]:
    """The released operator with both clusters settled; any previous installation is removed."""
    with released_fleet(cluster, api, images, table, tmp_path_factory) as (found, *worlds):
        found.pinned.apply(sidecar={"image": found.former}, tls=PLAINTEXT)
        found.free.apply()
        for harness in worlds:
            harness.wait_whole(HELM_DEADLINE_S)
        yield found


def uids(harness: Harness) -> set[str]:
    return {pod["metadata"]["uid"] for pod in harness.pods()}


def template_of(harness: Harness) -> Document:
    return harness.kubectl.json("statefulset", NAME)["spec"]["template"]


def has_reached(fleet: Fleet, sidecar: str) -> bool:
    """Return whether the operator of this sidecar image has finished with both clusters.

    That operator has judged the pinned cluster long before it has rolled the other one.
    """
    states = {condition(each.resource(), "UpToDate") for each in (fleet.pinned, fleet.free)}
    return images_of(fleet.free) == {sidecar} and states == {"True"}


def wait_for_both(fleet: Fleet, sidecar: str) -> None:
    fleet.free.wait("both rollouts", lambda: has_reached(fleet, sidecar), ROLLED_DEADLINE_S)
    for harness in (fleet.pinned, fleet.free):
        harness.wait_whole()


def bring_to(fleet: Fleet, sidecar: str) -> None:
    """Upgrade or roll back, unless the unpinned cluster already runs this sidecar image."""
    if images_of(fleet.free) == {sidecar}:
        return
    if sidecar == fleet.former:
        fleet.helm("rollback", "parti")
    else:
        fleet.helm("upgrade", "parti", CHART, "--reuse-values")
    wait_for_both(fleet, sidecar)


def test_an_upgrade_rolls_each_cluster_at_most_once_and_keeps_a_pinned_image(
    fleet: Fleet, images: Images
) -> None:
    bring_to(fleet, fleet.former)
    seen, before = uids(fleet.pinned), template_of(fleet.pinned)

    def is_over() -> bool:
        seen.update(uids(fleet.pinned))
        return has_reached(fleet, images.sidecar)

    with (
        fleet.pinned.scenario("helm upgrade: its image is named, without TLS", graceful=True),
        fleet.free.scenario(f"helm upgrade from {LAST_VERSION}", graceful=True),
    ):
        fleet.helm("upgrade", "parti", CHART, "--reuse-values")
        fleet.free.wait("both rollouts", is_over, ROLLED_DEADLINE_S)
        wait_for_both(fleet, images.sidecar)
    pods = 3 if template_of(fleet.pinned) == before else 6
    assert (len(seen | uids(fleet.pinned)), images_of(fleet.pinned)) == (pods, {fleet.former})


def test_a_sidecar_that_restarts_at_any_moment_of_a_roll_reads_its_own_settings(
    fleet: Fleet, images: Images
) -> None:
    """Regression test: all restarting sidecars once read the new settings, risking a majority.

    While one pod is replaced and another's sidecar restarts, two of three members are down and
    there is no leader. Messages may fail then, but none may reach two owners, and all members must
    recover.
    """
    bring_to(fleet, images.sidecar)
    harness = fleet.pinned
    before = uids(harness)
    with harness.scenario("settings changed, a sidecar restarted at each step", graceful=False):
        harness.apply(sidecar={"image": fleet.former}, tls=PLAINTEXT, timeouts={"drain": "25s"})
        roll_with_restarts(harness, lambda: not before & uids(harness))
    assert images_of(harness) == {fleet.former}
    config_maps = {one["metadata"]["name"] for one in harness.kubectl.items("configmaps")}
    assert names.config_map("orders") in config_maps


def test_a_released_cluster_goes_to_tls_and_back_before_the_rollback(
    fleet: Fleet, images: Images
) -> None:
    bring_to(fleet, images.sidecar)
    harness = fleet.pinned

    def reach(step: str) -> None:
        harness.wait(f"mode {step}", lambda: mode(harness) == step, STEPS_DEADLINE_S)
        kill_operator(harness, fleet.operator)

    with harness.scenario("released sidecars: to TLS, operator killed in each step", graceful=True):
        harness.change(tls={"enabled": True})
        reach("accept")
        reach("prefer")
        reach("require")
        harness.wait("the end", lambda: encrypted(harness)[0] == "True", STEPS_DEADLINE_S)
    with harness.scenario("back to plain, operator killed in each step", graceful=True):
        harness.change(tls=PLAINTEXT)
        reach("prefer")
        reach("accept")
        harness.wait("the end", lambda: encrypted(harness)[1] == "Disabled", STEPS_DEADLINE_S)
        harness.wait("its pods", lambda: not any(map(sources_of, harness.pods())), STEPS_DEADLINE_S)


def test_a_rollback_brings_the_former_sidecars_back(fleet: Fleet, images: Images) -> None:
    bring_to(fleet, images.sidecar)
    with (
        fleet.pinned.scenario("helm rollback: its image is named", graceful=True),
        fleet.free.scenario(f"helm rollback to {LAST_VERSION}", graceful=True),
    ):
        fleet.helm("rollback", "parti")
        wait_for_both(fleet, fleet.former)


def test_no_message_fails_in_an_upgrade_with_a_sidecar_restarted_at_each_step(
    fleet: Fleet, images: Images
) -> None:
    bring_to(fleet, fleet.former)
    harness = fleet.free
    with harness.scenario("helm upgrade, a sidecar restarted at each step", graceful=True):
        fleet.helm("upgrade", "parti", CHART, "--reuse-values")
        roll_with_restarts(harness, lambda: images_of(harness) == {images.sidecar})
        wait_for_both(fleet, images.sidecar)
    with harness.scenario("helm rollback after it", graceful=True):
        fleet.helm("rollback", "parti")
        wait_for_both(fleet, fleet.former)


def roll_with_restarts(harness: Harness, is_rolled: Callable[[], bool]) -> None:
    """Wait for a rollout, restarting another pod's sidecar at each new step."""
    steps = set[tuple[str, str]]()

    def is_over() -> bool:
        roll = harness.status().get("roll") or {}
        step = (str(roll.get("phase")), str(roll.get("pod")))
        others = [pod for pod in harness.pods() if pod["metadata"]["name"] != roll.get("pod")]
        well = all(condition(pod, "Ready") == "True" and not is_ending(pod) for pod in others)
        if "pod" in roll and step not in steps and well:
            steps.add(step)
            restart_a_sidecar(harness, others)
        return not roll and is_rolled()

    harness.wait("the roll", is_over, ROLLED_DEADLINE_S)
    assert len(steps) >= 2, steps


def restart_a_sidecar(harness: Harness, pods: list[Document]) -> None:
    """Restart the least-restarted sidecar: the kubelet backs off from the second restart on."""
    pod = min(pods, key=lambda each: each["status"]["initContainerStatuses"][0]["restartCount"])
    harness.kill_container(pod, SIDECAR, "SIGTERM")
    ended = pod["status"]["initContainerStatuses"][0]["containerID"]
    harness.wait("its restart", lambda: ended not in harness.processes(), HELM_DEADLINE_S)
