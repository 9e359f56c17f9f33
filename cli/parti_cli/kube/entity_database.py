"""`kubectl parti entities NAME adopt` and `table`: commands for the entities' database.

Each runs `python -m parti.entities` in one of the cluster's pods, which can reach the database
and knows its URL. The URL, with its password, stays in the pod.
"""

import time
from typing import Any

import click

from parti_cli import output
from parti_cli.errors import CliError, UsageError
from parti_cli.kube.kubectl import PARTI_CLUSTERS, Kubectl

__all__ = ["COMMANDS"]

POLL_S = 1.0
START_TIMEOUT_S = 120.0
_HOST, _HOST_VARIABLE = "parti-host", "PARTI_HOST_STORE"
_ADOPT_TIMEOUT_S = 90.0  # longer than the limit of the command in the pod
_TABLE_TIMEOUT_S = 86_400.0  # a fill takes as long as the entities need
# A program instead of an option of the SDK's command, because the pod's image may have any release.
_PROGRAM = """\
import os, pathlib, sys
from parti.entities.__main__ import main
variable, command, *rest = sys.argv[1:]
if command not in main.commands:
    sys.exit(f"the container's release of parti has no command {command}: update its image")
file = os.environ.get(variable + "_FILE")
url = pathlib.Path(file).read_text() if file else os.environ.get(variable)
main([command, url.strip(), *rest]) if url else sys.exit(f"the container has no {variable}")
"""
_HELP = {"help_option_names": ["-h", "--help"]}

_variable_option = click.option(
    "--store-variable",
    metavar="VARIABLE",
    help="For Python workers: the variable of their container that holds the database's URL.",
)
_container_option = click.option(
    "-c", "--container", help="The container of the Python workers; default: the first."
)


@click.command(
    context_settings=_HELP, short_help="Transfer the entities' database to this cluster."
)
@_variable_option
@_container_option
@click.pass_obj
def adopt(target: tuple[Kubectl, str], store_variable: str | None, container: str | None) -> None:
    """Transfer the entities' database to this cluster; its former cluster can no longer write.

    A restored cluster needs this once. With spec.entities, it takes no options. The transfer is
    never automatic, because the former cluster may still be running.

    The command runs in one of the cluster's pods, which need not be ready, and waits up to two
    minutes for its container. Calls succeed within 10 s afterwards, and every pod gets its share
    of the partitions.
    """
    kubectl, name = target
    cluster = kubectl.get(PARTI_CLUSTERS, name)
    source = _url_source(name, cluster, store_variable, container)
    if not (cluster_id := cluster.get("status", {}).get("clusterID")):
        raise CliError(f"particluster/{name} is not bootstrapped yet, so it has no id")
    _run_in_pod(target, source, ["adopt", cluster_id], _ADOPT_TIMEOUT_S)


@click.command(context_settings=_HELP, short_help="Create, replace or drop a query table.")
@click.argument("arguments", nargs=-1, required=True, metavar="KIND TABLE [FIELD:TYPE]...")
@click.option("--replace", is_flag=True, help="Replace the table once the new one is complete.")
@click.option("--drop", is_flag=True, help="Drop the table, also an unfinished one.")
@_variable_option
@_container_option
@click.pass_obj
def table(
    target: tuple[Kubectl, str],
    /,
    arguments: tuple[str, ...],
    store_variable: str | None,
    container: str | None,
    **flags: bool,
) -> None:
    """Create an SQL table with fields of all entities of KIND, which turns keep current.

    With KIND.MAP, the table has a row for each entry of that map.

    A TYPE is text, number, time, date or bool, as in owed:number.
    """
    kubectl, name = target
    source = _url_source(name, kubectl.get(PARTI_CLUSTERS, name), store_variable, container)
    options = [f"--{flag}" for flag, given in flags.items() if given]
    _run_in_pod(target, source, ["table", *options, "--", *arguments], _TABLE_TIMEOUT_S)


COMMANDS = {"adopt": adopt, "table": table}


def _url_source(
    name: str, cluster: Any, variable: str | None, container: str | None
) -> tuple[str, str]:
    """Return the container and its variable that hold the database's URL."""
    if variable:
        return container or cluster["spec"]["template"]["spec"]["containers"][0]["name"], variable
    if "entities" in cluster["spec"]:
        return _HOST, _HOST_VARIABLE
    raise UsageError(
        f"particluster/{name} has no spec.entities, so the database's URL is unknown",
        hint="Name the workers' variable that holds it with --store-variable.",
    )


def _run_in_pod(
    target: tuple[Kubectl, str], source: tuple[str, str], arguments: list[str], timeout_s: float
) -> None:
    (kubectl, name), (container, variable) = target, source
    command = ("python", "-c", _PROGRAM, variable, *arguments)
    where = (_wait_for_container(kubectl, name, container), f"--container={container}")
    click.echo(kubectl.text("exec", *where, "--", *command, timeout_s=timeout_s), nl=False)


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
