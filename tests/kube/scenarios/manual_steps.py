"""Run the manual's commands on a Kubernetes without parti."""

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.kube.clusters import Cluster
from tests.kube.parti_images import Images
from tests.kube.proxy import Reader
from tests.kube.scenarios.console import Pasted
from tests.kube.scenarios.installation import Installation
from tests.kube.testbed import programs
from tests.kube.testbed.kubectl import Kubectl

COMMAND_DEADLINE_S = 180.0
_ENFORCED = "pod-security.kubernetes.io/enforce"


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


def paste(
    pasted: Pasted, kubectl: Kubectl, folder: Path, deadline_s: float = COMMAND_DEADLINE_S
) -> str:
    """Run a command in a shell, assert that it succeeds, and return its output."""
    paths = (Path(sys.executable).parent, programs.programs_folder(), os.environ["PATH"])
    environment = {
        **os.environ,
        "KUBECONFIG": str(kubectl.kubeconfig),
        "PARTI_COMPILE": "0",  # `.ci/full` sets it for the images, but a reader does not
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
