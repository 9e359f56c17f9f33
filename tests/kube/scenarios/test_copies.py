"""A namespace is restored beside its original the way Velero does it, and later replaces it."""

import json
import os
import shutil
import time
from pathlib import Path
from typing import Any

import pytest

from tests.kube.proxy import Reader
from tests.kube.scenarios.harness import Harness
from tests.kube.scenarios.objects import NAME, SIDECAR
from tests.kube.scenarios.table import Table
from tests.kube.scratch import contents, scratch_namespace
from tests.kube.testbed.commands import TestbedError
from tests.kube.testbed.kubectl import Kubectl

BESIDE_S = 120.0
STALE_S = 20.0  # the restored pods run this long before the operator learns of them
EXCLUDE = "velero.io/exclude-from-backup"
CHILDREN = "secrets,configmaps,pods,services,poddisruptionbudgets,statefulsets"
OWN = f"--selector=parti.dev/cluster={NAME}"

Document = dict[str, Any]


def restore(target: Kubectl, saved: Document) -> None:
    """Create an object without its UID, owners, status, addresses and bindings."""
    metadata = saved["metadata"]
    kept = {key: metadata[key] for key in ("name", "labels", "annotations") if key in metadata}
    made = {key: value for key, value in saved.items() if key != "status"} | {"metadata": kept}
    spec = made.get("spec", {})
    if made["kind"] == "PersistentVolumeClaim":
        del spec["volumeName"], kept["annotations"]
    if made["kind"] == "Service" and spec["clusterIP"] != "None":
        del spec["clusterIP"], spec["clusterIPs"]
    spec.pop("nodeName", None)
    target("create", "--filename=-", given=json.dumps(made))


def folder_of(kubectl: Kubectl, claim: str) -> Path:
    kubectl("wait", "--for=jsonpath={.status.phase}=Bound", f"pvc/{claim}")
    volume = kubectl.json("pvc", claim)["spec"]["volumeName"]
    return Path(kubectl.json("pv", volume)["spec"]["local"]["path"])


def restore_volumes(original: Kubectl, target: Kubectl) -> None:
    """Restore all claims, and copy the members' files at a moment when none of them changes."""
    for claim in original.items("pvc"):
        restore(target, claim)
    for claim in original.items("pvc", OWN):
        name = claim["metadata"]["name"]
        source, folder = folder_of(original, name), folder_of(target, name)
        for _ in range(100):
            before = versions(source)
            shutil.copytree(source, folder, ignore=sockets, dirs_exist_ok=True)
            if versions(source) == before:
                break
        owner = (source / "member").stat()
        for path in folder.rglob("*"):
            os.chown(path, owner.st_uid, owner.st_gid)


def versions(folder: Path) -> dict[Path, int]:
    return {path: path.stat().st_mtime_ns for path in folder.rglob("*")}


def sockets(folder: str, names: list[str]) -> list[str]:
    return [name for name in names if (Path(folder) / name).is_socket()]


def degraded(harness: Harness) -> Document:
    rows = harness.status().get("conditions", [])
    return next((row for row in rows if row["type"] == "Degraded"), {})


def term(harness: Harness) -> int:
    stats = harness.kubectl.exec(f"{NAME}-0", "parti", "stats", "-o", "json", container=SIDECAR)
    return int(json.loads(stats)["member"]["term"])


def log_of(harness: Harness) -> str:
    """Return the log of the first sidecar, or the error while it has not started."""
    try:
        return harness.kubectl("logs", f"{NAME}-0", "-c", SIDECAR)
    except TestbedError as error:
        return str(error)


def run_beside(harness: Harness, copy: Harness) -> None:
    """Restore the namespace, and check that the copy reports itself while the original is calm."""
    before = term(harness), harness.processes()
    with harness.scenario("a copied namespace runs beside it", graceful=True):
        restore_volumes(harness.kubectl, copy.kubectl)
        for child in harness.kubectl.items(CHILDREN, OWN):
            restore(copy.kubectl, child)
        ends_s = time.monotonic() + BESIDE_S
        time.sleep(STALE_S)
        copy.wait("the copy's log", lambda: "this pod is a copy" in log_of(copy))
        restore(copy.kubectl, harness.resource())
        copy.wait("the copy's status", lambda: degraded(copy).get("reason") == "RestoredCopy", 150)
        time.sleep(max(0, ends_s - time.monotonic()))
    assert (term(harness), harness.processes()) == before
    assert (degraded(copy)["reason"], copy.status()["readyReplicas"]) == ("RestoredCopy", 0)


@pytest.mark.slow_on_kube
@pytest.mark.timeout(600)
def test_a_copied_namespace_leaves_the_original_alone_and_can_replace_it(
    harness: Harness, api: Reader, table: Table, tmp_path: Path
) -> None:
    harness.cluster.nodes()  # the volumes are copied as folders of the testbed
    harness.apply(storage={"labels": {EXCLUDE: "false"}})
    harness.wait_whole()
    cluster_id = harness.status()["clusterID"]
    assert len(harness.kubectl.items("pvc", f"--selector={EXCLUDE}=false")) == 3
    with scratch_namespace(harness.cluster.kubectl) as kubectl:
        copy = Harness(harness.cluster, kubectl, api, harness.images, table, tmp_path)
        try:
            run_beside(harness, copy)
            harness.kubectl("delete", "particluster", NAME, "--wait=false")
            step = f"parti.dev/force-new-quorum={copy.resource()['metadata']['uid']}"
            assert step in degraded(copy)["message"]
            kubectl("annotate", "particluster", NAME, step)
            copy.wait_whole(180)
            assert copy.status()["clusterID"] == cluster_id
        except BaseException as error:
            error.add_note(contents(kubectl))
            raise
