"""Wait until a PartiCluster matches its current spec.

`kubectl wait` may accept a condition that the operator wrote for the previous spec. This checks the
generation of the status, and also the pods' revision, because `kubectl rollout restart` changes
only the StatefulSet. It reads the pods' readiness itself, because the status may be out of date.
An upgrade of the operator changes no generation, so it is recognized by the sidecar's image.
"""

import time
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from parti_cli import output
from parti_cli.errors import CliError
from parti_cli.kube.kubectl import PARTI_CLUSTERS, Kubectl, is_ready
from parti_common.kube.clusters import TOLERATED_REASONS

__all__ = ["wait_for_rollout"]

POLL_S = 1.0
_REVISION_LABEL = "controller-revision-hash"
_IMAGE_VARIABLE = "PARTI_OPERATOR_SIDECAR_IMAGE"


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
    conditions = {row["type"]: row for row in status.get("conditions", ())}
    if status.get("observedGeneration") != generation or not conditions:
        return f"the operator has not observed generation {generation} yet"
    if conditions["Progressing"]["reason"] == "Held":
        cause = "Degraded" if conditions["Paused"]["status"] != "True" else "Paused"
        raise CliError(f"particluster/{name} is on hold: {_described(conditions[cause])}")
    for kind, wanted in (("Degraded", "False"), ("Progressing", "False"), ("Ready", "True")):
        condition = conditions[kind]
        if condition["status"] != wanted and condition["reason"] not in TOLERATED_REASONS:
            return _described(condition)
    pods = _pending_pods(kubectl, name, status["selector"], cluster["spec"]["replicas"])
    return pods or _pending_upgrade(kubectl, cluster, conditions.get("UpToDate"))


def _pending_upgrade(
    kubectl: Kubectl, cluster: Mapping[str, Any], up_to_date: Mapping[str, Any] | None
) -> str:
    """Describe an upgrade of the operator that has yet to reach the pods; "" if there is none."""
    status = cluster["status"]
    if status.get("rolloutsDisabled"):
        return ""
    if up_to_date is not None and up_to_date["status"] == "False":
        return _described(up_to_date)
    present = status.get("template", {}).get("sidecarImage")
    if not present or cluster["spec"].get("sidecar", {}).get("image"):
        return ""
    wanted = _default_image(kubectl, status.get("operator", "")) or present
    return "" if wanted == present else f"the upgraded operator has not begun to roll out {wanted}"


def _default_image(kubectl: Kubectl, operator: str) -> str:
    """Return the sidecar image in the operator's Deployment, or "" if it is forbidden or absent.

    The status stays that of the former operator until the new one leads. Whoever has upgraded the
    operator may read its Deployment, and other users must not need that permission.
    """
    namespace, _, name = operator.partition("/")
    if not name:
        return ""
    try:
        deployment = replace(kubectl, namespace=namespace).get("deployments.apps", name)
    except CliError as error:
        if "(Forbidden)" in error.message or "(NotFound)" in error.message:
            return ""
        raise
    containers = deployment["spec"]["template"]["spec"]["containers"]
    variables = {row["name"]: row.get("value") for one in containers for row in one.get("env", ())}
    return variables.get(_IMAGE_VARIABLE) or ""


def _described(condition: Mapping[str, Any]) -> str:
    return ": ".join(filter(None, (condition["reason"], condition.get("message"))))


def _pending_pods(kubectl: Kubectl, name: str, selector: str, replicas: int) -> str:
    """Describe the pods that are outdated, missing or not ready; "" if there are none."""
    stateful_set = kubectl.get("statefulsets.apps", name)
    status = stateful_set.get("status", {})
    if status.get("observedGeneration") != stateful_set["metadata"]["generation"]:
        return "the StatefulSet controller has not observed the newest template yet"
    pods = {pod["metadata"]["name"]: pod for pod in kubectl.get("pods", "-l", selector)["items"]}
    revision = status["updateRevision"]
    if old := [each for each, pod in pods.items() if _is_outdated(pod["metadata"], revision)]:
        return f"pods with an older revision: {', '.join(old)}"
    wanted = (f"{name}-{ordinal}" for ordinal in range(replicas))
    down = [each for each in wanted if each not in pods or not _is_up(pods[each])]
    return f"pods that are not ready: {', '.join(down)}" if down else ""


def _is_up(pod: Mapping[str, Any]) -> bool:
    return is_ready(pod) and not pod["metadata"].get("deletionTimestamp")


def _is_outdated(metadata: Mapping[str, Any], revision: str) -> bool:
    return bool(metadata["labels"].get(_REVISION_LABEL, revision) != revision)
