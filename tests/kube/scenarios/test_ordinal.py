"""With the strategy `ordinal`, a deleted pod's partition is lent to another pod, and returns."""

import json

import pytest

from tests.kube.scenarios.harness import Document, Harness
from tests.kube.scenarios.objects import COOLDOWN, NAME, SIDECAR

POD = f"{NAME}-1"


def explained(harness: Harness, partition: int) -> Document:
    command = ("parti", "explain", str(partition), "--output=json")
    found: Document = json.loads(harness.kubectl.exec(f"{NAME}-0", *command, container=SIDECAR))
    return found


def wait_for_ordinals(harness: Harness) -> None:
    harness.wait_whole()
    harness.wait(
        "each pod to own its partition",
        lambda: all(explained(harness, n)["owner_name"] == f"{NAME}-{n}" for n in range(3)),
    )


@pytest.mark.timeout(400)
def test_a_deleted_pods_partition_is_lent_and_returns_also_to_a_new_disk(harness: Harness) -> None:
    harness.apply(placement={"strategy": "ordinal", "cooldown": COOLDOWN})
    wait_for_ordinals(harness)
    for loses_disk in (False, True):
        before, uid = explained(harness, 1), harness.uid(POD)
        with harness.scenario(
            f"ordinal: delete a pod{' and its claim' * loses_disk}", graceful=True
        ):
            if loses_disk:
                harness.kubectl("delete", "pvc", f"parti-data-{POD}", "--wait=false")
            harness.kubectl("delete", "pod", POD, "--wait=false")
            harness.wait_replaced(POD, uid)
            wait_for_ordinals(harness)
        after = explained(harness, 1)
        owners = {one["member"] for one in after["changes"] if one["epoch"] > before["epoch"]}
        assert owners - {before["owner"], after["owner"], None}, after
        assert (after["owner"] != before["owner"]) == loses_disk
