"""`kubectl parti report`: collect the diagnostics of a PartiCluster in one zip file."""

from __future__ import annotations

import json
import zipfile
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from google.protobuf.json_format import MessageToJson

from parti_cli.connection import AdminConnection
from parti_cli.errors import CliError
from parti_cli.kube.kubectl import CALL_TIMEOUT_S, PARTI_CLUSTERS, Kubectl
from parti_proto import admin_pb2

__all__ = ["write_report"]

_LOG_LINES = 5_000
_OPERATOR = "app.kubernetes.io/name=parti-operator"
_KINDS = "statefulsets,services,poddisruptionbudgets,configmaps,persistentvolumeclaims,pods"

# Adds a file to the report, given its name and a function that returns its text.
_Add = Callable[[str, Callable[[], str]], None]


def write_report(kubectl: Kubectl, cluster: str, target: Path) -> list[str]:
    """Write the report and return the names of the files that could not be collected.

    Raises CliError if the PartiCluster or its pods cannot be read.
    """
    # Tolerate a missing status: that is when the operator's log is needed most.
    status = kubectl.get(PARTI_CLUSTERS, cluster).get("status", {})
    selector = status.get("selector") or f"parti.dev/cluster={cluster}"
    pods = kubectl.get("pods", "-l", selector)["items"]
    missing: list[str] = []
    with zipfile.ZipFile(target, "w", zipfile.ZIP_DEFLATED) as archive:

        def add(name: str, make: Callable[[], str]) -> None:
            try:
                archive.writestr(name, make())
            except CliError as error:
                archive.writestr(f"{name}.failed", str(error))
                missing.append(name)

        add(
            "particluster.yaml",
            lambda: kubectl.text("get", PARTI_CLUSTERS, cluster, "-o", "yaml"),
        )
        add("objects.yaml", lambda: kubectl.text("get", _KINDS, "-l", selector, "-o", "yaml"))
        add("events.txt", lambda: kubectl.text("get", "events", "--sort-by=.lastTimestamp"))
        add("admin.json", lambda: _admin_json(kubectl, cluster))
        for pod in pods:
            _add_logs(kubectl, pod, "logs", add)
        _add_operator(kubectl, str(status.get("operator", "")), add)
    return missing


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
        _add_logs(home, pod, "operator", add)


def _fail(error: CliError) -> str:
    raise error


def _add_logs(kubectl: Kubectl, pod: Any, folder: str, add: _Add) -> None:
    name = pod["metadata"]["name"]
    statuses = pod.get("status", {})
    for each in statuses.get("initContainerStatuses", []) + statuses.get("containerStatuses", []):
        container = each["name"]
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
