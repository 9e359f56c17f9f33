"""`kubectl parti report`: collect the diagnostics of a PartiCluster in one zip file.

The file is meant for a public bug report, so it lacks what commonly holds a password.
"""

import json
import zipfile
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import yaml
from google.protobuf.json_format import MessageToJson

from parti_cli.connection import AdminConnection
from parti_cli.errors import CliError
from parti_cli.kube.kubectl import CALL_TIMEOUT_S, PARTI_CLUSTERS, Kubectl
from parti_common.kube.clusters import MANAGED_BY_LABEL, OPERATOR, SIDECAR_CONTAINER
from parti_proto import admin_pb2

__all__ = ["write_report"]

_LOG_LINES = 5_000
_OPERATOR = "app.kubernetes.io/name=parti-operator"
_KINDS = "statefulsets,services,poddisruptionbudgets,configmaps,persistentvolumeclaims,pods"
_OWN_CONTAINERS = (SIDECAR_CONTAINER, "parti-host")
_OMITTED = "(omitted)"
_FILE_MODE = 0o600

# Adds a file to the report, given its name and a function that returns its text.
_Add = Callable[[str, Callable[[], str]], None]


def write_report(kubectl: Kubectl, cluster: str, target: Path, *, app_logs: bool) -> list[str]:
    """Write the report and return the names of the files that could not be collected.

    Raises CliError if the PartiCluster or its pods cannot be read.
    """
    # Tolerate a missing status: that is when the operator's log is needed most.
    status = kubectl.get(PARTI_CLUSTERS, cluster).get("status", {})
    selector = status.get("selector") or f"parti.dev/cluster={cluster}"
    pods = kubectl.get("pods", "-l", selector)["items"]
    missing: list[str] = []
    target.touch(_FILE_MODE)
    if target.is_file():  # an earlier report, but not a device
        target.chmod(_FILE_MODE)
    with zipfile.ZipFile(target, "w", zipfile.ZIP_DEFLATED) as archive:

        def add(name: str, make: Callable[[], str]) -> None:
            try:
                archive.writestr(name, make())
            except CliError as error:
                archive.writestr(f"{name}.failed", str(error))
                missing.append(name)

        add("particluster.yaml", partial(_objects, kubectl, PARTI_CLUSTERS, cluster))
        add("objects.yaml", partial(_objects, kubectl, _KINDS, "-l", selector))
        add("events.txt", lambda: kubectl.text("get", "events", "--sort-by=.lastTimestamp"))
        add("admin.json", lambda: _admin_json(kubectl, cluster))
        for pod in pods:
            _add_logs(kubectl, pod, "logs", add, of_all=app_logs)
        _add_operator(kubectl, str(status.get("operator", "")), add)
    return missing


def _objects(kubectl: Kubectl, *which: str) -> str:
    return yaml.safe_dump(_redacted(kubectl.get(*which)), sort_keys=False)


def _redacted(value: Any, field: str = "") -> Any:
    """Return a copy of the value of `field`, with a placeholder for each private part."""
    if isinstance(value, list):
        return [_redacted(each, field) for each in value]
    if not isinstance(value, dict):
        return value
    return {
        name: _OMITTED if _is_private(value, field, name) else _redacted(each, name)
        for name, each in value.items()
    }


def _is_private(parent: Any, field: str, name: str) -> bool:
    """Return whether the entry `name` may hold the value of a variable or an argument."""
    if field == "annotations":  # kubectl and other tools keep a copy of the manifest there
        return not name.startswith("parti.dev/")
    if field == "terminated":  # its message may be the end of the container's log
        return name == "message"
    if parent.get("kind") == "ConfigMap" and name in ("data", "binaryData"):
        return bool(parent["metadata"].get("labels", {}).get(MANAGED_BY_LABEL) != OPERATOR)
    return name in ("args", "command") or (field in ("env", "httpHeaders") and name == "value")


def _add_operator(kubectl: Kubectl, operator: str, add: _Add) -> None:
    """Add the operator's logs. `operator` is status.operator, which starts with its namespace."""
    namespace = operator.partition("/")[0]
    home = replace(kubectl, namespace=namespace) if namespace else kubectl
    everywhere = [] if namespace else ["--all-namespaces"]
    try:
        pods = home.get("pods", "-l", _OPERATOR, *everywhere)["items"]
        failure = CliError(f"no pod has the label {_OPERATOR} in {namespace or 'any namespace'}")
    except CliError as error:
        pods, failure = [], error
    if not pods:
        add("operator", partial(_fail, failure))
    for pod in pods:
        home = replace(kubectl, namespace=pod["metadata"].get("namespace", namespace))
        _add_logs(home, pod, "operator", add, of_all=True)


def _fail(error: CliError) -> str:
    raise error


def _add_logs(kubectl: Kubectl, pod: Any, folder: str, add: _Add, *, of_all: bool) -> None:
    name = pod["metadata"]["name"]
    statuses = pod.get("status", {})
    for each in statuses.get("initContainerStatuses", []) + statuses.get("containerStatuses", []):
        container = each["name"]
        if not of_all and container not in _OWN_CONTAINERS:
            continue
        command = ["logs", name, "-c", container, f"--tail={_LOG_LINES}"]
        add(f"{folder}/{name}/{container}.log", partial(kubectl.text, *command))
        if each.get("restartCount"):
            before = partial(kubectl.text, *command, "--previous")
            add(f"{folder}/{name}/{container}.before.log", before)


def _admin_json(kubectl: Kubectl, cluster: str) -> str:
    """Return one member's status, member list, partition table and plan as JSON."""
    with (
        kubectl.admin_access(cluster) as (address, folder),
        AdminConnection(address, CALL_TIMEOUT_S, folder) as admin,
    ):
        answers = {
            "status": admin.call(admin.stub.GetStatus, admin_pb2.GetStatusRequest()),
            "members": admin.call(admin.stub.ListMembers, admin_pb2.ListMembersRequest()),
            "partitions": admin.call(admin.stub.ListPartitions, admin_pb2.ListPartitionsRequest()),
            "plan": admin.call(admin.stub.Plan, admin_pb2.PlanRequest()),
        }
    return json.dumps(
        {name: json.loads(MessageToJson(answer)) for name, answer in answers.items()}, indent=2
    )
