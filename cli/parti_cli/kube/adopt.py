"""`kubectl parti entities NAME adopt`: transfer the entities' database to the cluster.

It runs `python -m parti.entities adopt` in one of the cluster's pods, which can reach the database
and knows its URL. The URL, with its password, stays in the pod.
"""

from __future__ import annotations

import time
from typing import Any

import click

from parti_cli import output
from parti_cli.errors import CliError, UsageError
from parti_cli.kube.kubectl import PARTI_CLUSTERS, Kubectl

__all__ = ["adopt"]

POLL_S = 1.0
START_TIMEOUT_S = 120.0
_HOST, _HOST_VARIABLE = "parti-host", "PARTI_HOST_STORE"
_TIMEOUT_S = 90.0  # longer than the limit of the command in the pod
# A program instead of an option of the SDK's command, because the pod's image may have any release.
_PROGRAM = """\
import os, pathlib, sys
from parti.entities.__main__ import main
variable, cluster = sys.argv[1:]
file = os.environ.get(variable + "_FILE")
url = pathlib.Path(file).read_text() if file else os.environ.get(variable)
main(["adopt", url.strip(), cluster]) if url else sys.exit(f"the container has no {variable}")
"""


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@click.option(
    "--store-variable",
    metavar="VARIABLE",
    help="For Python workers: the variable of their container that holds the database's URL.",
)
@click.option("-c", "--container", help="The container of the Python workers; default: the first.")
@click.pass_obj
def adopt(target: tuple[Kubectl, str], store_variable: str | None, container: str | None) -> None:
    """Transfer the entities' database to this cluster; its former cluster can no longer write.

    A restored cluster needs this once. With spec.entities, it takes no options.
    """
    kubectl, name = target
    cluster = kubectl.get(PARTI_CLUSTERS, name)
    if store_variable:
        container = container or cluster["spec"]["template"]["spec"]["containers"][0]["name"]
    elif "entities" in cluster["spec"]:
        container, store_variable = _HOST, _HOST_VARIABLE
    else:
        raise UsageError(
            f"particluster/{name} has no spec.entities, so the database's URL is unknown",
            hint="Name the workers' variable that holds it with --store-variable.",
        )
    if not (cluster_id := cluster.get("status", {}).get("clusterID")):
        raise CliError(f"particluster/{name} is not bootstrapped yet, so it has no id")
    command = ("python", "-c", _PROGRAM, store_variable, cluster_id)
    where = (_wait_for_container(kubectl, name, container), f"--container={container}")
    click.echo(kubectl.text("exec", *where, "--", *command, timeout_s=_TIMEOUT_S), nl=False)


def _wait_for_container(kubectl: Kubectl, name: str, container: str | None) -> str:
    """Return the name of a pod in which the container runs, as soon as there is one.

    A restored cluster has its id before the containers that follow the sidecar have started.
    """
    deadline_s = time.monotonic() + START_TIMEOUT_S
    shown = False
    while not (pods := [pod for pod in kubectl.pods_of(name) if _runs(pod, container)]):
        if time.monotonic() >= deadline_s:
            raise CliError(
                f"no pod of particluster/{name} runs the container {container} "
                f"after {START_TIMEOUT_S:g} s",
                hint=f"`kubectl parti status {name}` shows its conditions.",
            )
        if not shown:
            output.note(f"waiting for the container {container} to start")
            shown = True
        time.sleep(POLL_S)
    return str(pods[0]["metadata"]["name"])


def _runs(pod: Any, container: str | None) -> bool:
    """Return whether the container runs. The pod need not be ready, and usually is not."""
    status = pod.get("status", {})
    rows = [*status.get("initContainerStatuses", ()), *status.get("containerStatuses", ())]
    runs = any(row["name"] == container and "running" in row["state"] for row in rows)
    return runs and "deletionTimestamp" not in pod["metadata"]
