"""Run `parti dev`, and find its processes."""

from click.testing import CliRunner, Result

from parti_cli.dev.cluster import DevCluster
from parti_cli.dev.processes import Process
from parti_cli.main import root


def dev(*arguments: str) -> Result:
    return CliRunner().invoke(root, ["dev", *arguments])


def processes(cluster: DevCluster) -> list[Process]:
    members = cluster.members()
    both = [member.sidecar for member in members] + [member.worker for member in members]
    return [process for process in both if process is not None]
