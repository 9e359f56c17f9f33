"""The first clusters of README.md and docs/run/kubernetes.md, pasted into a shell."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.kube.clusters import Cluster
from tests.kube.parti_images import Images
from tests.kube.proxy import Reader
from tests.kube.scenarios.console import Pasted, commands, difference, section
from tests.kube.scenarios.harness import lacks
from tests.kube.scenarios.installation import Installation
from tests.kube.testbed import layout, programs
from tests.kube.testbed.commands import wait_for
from tests.kube.testbed.kubectl import Kubectl
from tests.manual.pages import fenced
from tests.manual.parsers import assert_that_all_parse

COMMAND_DEADLINE_S = 180.0
_ENFORCED = "pod-security.kubernetes.io/enforce"
_READABLE = ("charts", "manifests")


@pytest.fixture
def bare(cluster: Cluster, api: Reader, images: Images) -> Iterator[Kubectl]:
    """A strict cluster without parti; a previously installed operator is restored afterwards."""
    cluster.nodes()  # skips unless on a testbed: never empty a user's cluster
    operator = Installation(cluster.kubectl, api, images)
    kubectl = cluster.kubectl.within("default")
    was_there = operator.is_there()
    operator.uninstall()
    kubectl("label", "--overwrite", "namespace", "default", f"{_ENFORCED}=restricted")
    yield kubectl
    kubectl("label", "namespace", "default", f"{_ENFORCED}-")
    kubectl("delete", "particluster", "--all")
    kubectl("delete", "pvc", "--all")  # a later cluster of the same name must not find them
    operator.uninstall()
    if was_there:
        operator.install()


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """The reader's working directory, with the parts of a checkout that the commands need."""
    for name in _READABLE:
        (tmp_path / name).symlink_to(layout.REPOSITORY / name)
    return tmp_path


@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    ("page", "title"),
    [("README.md", "On Kubernetes"), ("docs/run/kubernetes.md", "Your first cluster")],
)
def test_every_command_works_as_written_and_prints_what_the_page_says(
    bare: Kubectl, folder: Path, page: str, title: str
) -> None:
    text = section((layout.REPOSITORY / page).read_text(), title)
    for language, code in fenced(text):
        if language in ("yaml", "python"):  # its first line names the file
            (folder / code.removeprefix("# ").partition("\n")[0]).write_text(code)
    pasted = list(commands(text))
    assert any(one.command.startswith("helm install") for one in pasted)
    for one in pasted:
        assert not difference(one, paste(one, bare, folder))
        if "--for=condition=Ready" in one.command:  # partitions settle while a reader types
            wait_for(lambda: is_at_rest(bare), COMMAND_DEADLINE_S, "the partitions to rest")


@pytest.mark.usefixtures("cluster")
def test_the_commands_of_all_pages_parse() -> None:
    assert_that_all_parse(programs.programs_folder())


def is_at_rest(kubectl: Kubectl) -> bool:
    [resource] = kubectl.items("particlusters")
    selector = f"--selector=parti.dev/cluster={resource['metadata']['name']}"
    return not lacks(resource, kubectl.items("pods", selector))


def paste(
    pasted: Pasted, kubectl: Kubectl, folder: Path, deadline_s: float = COMMAND_DEADLINE_S
) -> str:
    """Run a command in a shell, assert that it succeeds, and return its output."""
    paths = (Path(sys.executable).parent, programs.programs_folder(), os.environ["PATH"])
    environment = {
        **os.environ,
        "KUBECONFIG": str(kubectl.kubeconfig),
        "PATH": os.pathsep.join(map(str, paths)),
    }
    done = subprocess.run(
        ["bash", "-c", pasted.command],
        cwd=folder,
        env=environment,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,  # a terminal shows both
        text=True,
        timeout=deadline_s,
        check=False,
    )
    assert done.returncode == 0, f"$ {pasted.command}\n{done.stdout}"
    return done.stdout
