"""The loss of a namespace, and its restore by a backup tool."""

import asyncio

from parti_operator.kube.api import (
    CLAIM,
    CONFIG_MAP,
    DISRUPTION_BUDGET,
    PARTI_CLUSTER,
    POD,
    SECRET,
    SERVICE,
    STATEFUL_SET,
    Kind,
    Object,
)
from tests.parti_operator.rig import Rig

BACKED_UP = (CLAIM, SECRET, CONFIG_MAP, POD, SERVICE, DISRUPTION_BUDGET, STATEFUL_SET)

Backup = list[tuple[Kind, Object]]


async def destroy(rig: Rig, namespace: str) -> None:
    for kind in (PARTI_CLUSTER, CLAIM):
        for each in rig.kube.all(kind, namespace):
            rig.kube.remove(kind, namespace, each["metadata"]["name"])
    await asyncio.sleep(5)


def restore(rig: Rig, backup: Backup, *, volumes: bool = True) -> None:
    """Create the objects in `shop` without UIDs, owners and status, as Velero does."""
    for kind, saved in backup:
        kept = ("name", "labels", "annotations")
        metadata = {key: saved["metadata"][key] for key in kept if key in saved["metadata"]}
        status = {"phase": "Pending"} if kind == POD else {}
        bare = {**saved, "metadata": {**metadata, "namespace": "shop"}, "status": status}
        if kind != CLAIM:
            rig.kube.put(bare)
        elif volumes:
            rig.harness.copy_disk(saved, rig.kube.put(bare))
