"""Wait until a PartiCluster matches its current spec.

`kubectl wait` may accept a condition that the operator wrote for the previous spec. This checks the
generation of the status, and also the pods' revision, because `kubectl rollout restart` changes
only the StatefulSet.
"""

from __future__ import annotations

import time
from collections.abc import Mapping
from typing import Any

from parti_cli import output
from parti_cli.errors import CliError
from parti_cli.kube.kubectl import PARTI_CLUSTERS, Kubectl

__all__ = ["wait_for_rollout"]

POLL_S = 1.0
_REVISION_LABEL = "controller-revision-hash"


def wait_for_rollout(kubectl: Kubectl, name: str, timeout_s: float) -> None:
    """Return when the rollout is complete, printing its progress. Raises CliError."""
    deadline_s = time.monotonic() + timeout_s
    shown = ""
    while pending := _pending(kubectl, name):
        if time.monotonic() >= deadline_s:
            raise CliError(
                f"particluster/{name} is not rolled out after {timeout_s:g} s: {pending}",
                hint=f"`kubectl parti status {name}` shows its conditions.",
            )
        if pending != shown:
            output.note(shown := pending)
        time.sleep(POLL_S)


def _pending(kubectl: Kubectl, name: str) -> str:
    """Return what the rollout waits for, or "" if it is complete."""
    cluster = kubectl.get(PARTI_CLUSTERS, name)
    generation, status = cluster["metadata"]["generation"], cluster.get("status", {})
    if status.get("observedGeneration") != generation:
        return f"the operator has not observed generation {generation} yet"
    conditions = {row["type"]: row for row in status.get("conditions", ())}
    if conditions["Progressing"]["reason"] == "Held":
        cause = "Degraded" if conditions["Paused"]["status"] != "True" else "Paused"
        raise CliError(f"particluster/{name} is on hold: {_described(conditions[cause])}")
    for kind, wanted in (("Progressing", "False"), ("Ready", "True")):
        if conditions[kind]["status"] != wanted:
            is_degraded = conditions["Degraded"]["status"] == "True"
            return _described(conditions["Degraded" if is_degraded else kind])
    return _outdated_pods(kubectl, name, status["selector"])


def _described(condition: Mapping[str, Any]) -> str:
    return f"{condition['reason']}: {condition.get('message', '')}"


def _outdated_pods(kubectl: Kubectl, name: str, selector: str) -> str:
    """Describe the pods that do not have the StatefulSet's newest revision; "" if all do."""
    stateful_set = kubectl.get("statefulsets.apps", name)
    status = stateful_set.get("status", {})
    if status.get("observedGeneration") != stateful_set["metadata"]["generation"]:
        return "the StatefulSet controller has not observed the newest template yet"
    pods = [pod["metadata"] for pod in kubectl.get("pods", "-l", selector)["items"]]
    old = [pod["name"] for pod in pods if _is_outdated(pod, status["updateRevision"])]
    return f"pods with an older revision: {', '.join(old)}" if old else ""


def _is_outdated(metadata: Mapping[str, Any], revision: str) -> bool:
    return bool(metadata["labels"].get(_REVISION_LABEL, revision) != revision)
