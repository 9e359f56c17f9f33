"""Choose the cluster that the Kubernetes tests run on: a new testbed, or an existing cluster.

`PARTI_KUBECONFIG` names an existing cluster. If the file is in a testbed's work folder (as after
`make kube-up`), tests can inject node faults and load images. For any other cluster,
`PARTI_KUBE_IMAGES` names the images to use.
"""

import os
import shutil
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import NoReturn

import pytest

from tests.kube import parti_images
from tests.kube.parti_images import Images
from tests.kube.testbed import host, layout, programs
from tests.kube.testbed.kubectl import Kubectl
from tests.kube.testbed.layout import Folders
from tests.kube.testbed.testbed import Testbed
from tests.support import optional

GIVEN = "PARTI_KUBECONFIG"
GIVEN_IMAGES = "PARTI_KUBE_IMAGES"
REQUIRED = "PARTI_KUBE_REQUIRED"
NODES = 3


@dataclass(frozen=True, slots=True)
class Cluster:
    """A cluster to test on. Node faults are possible only if it is a testbed."""

    kubectl: Kubectl
    testbed: Testbed | None

    @property
    def kubeconfig(self) -> Path:
        """The administrator's kubeconfig."""
        return self.kubectl.kubeconfig

    def nodes(self) -> Testbed:
        """Return the testbed, for node faults; skip the test if the cluster is not one."""
        if self.testbed is None:
            pytest.skip(f"nodes of the cluster that {GIVEN} names cannot be broken")
        return self.testbed


def cannot(reason: str, environment: Mapping[str, str] = os.environ) -> NoReturn:
    """Skip the test with a reason, or fail it if `PARTI_KUBE_REQUIRED` is set."""
    optional.cannot(reason, demanded_by=REQUIRED, environment=environment)


@contextmanager
def cluster_for_tests(logs: Path) -> Iterator[Cluster]:
    """Yield the given cluster, or a new testbed whose logs are saved to `logs` afterwards."""
    if given := os.environ.get(GIVEN):
        yield _given(Path(given).resolve())
        return
    if reason := host.obstacle():
        cannot(reason)
    testbed = Testbed(layout.new_run(str(os.getpid()), layout.runs_folder()))
    try:
        testbed.up(NODES)
        yield Cluster(testbed.kubectl, testbed)
    finally:
        if testbed.status() is not None:
            testbed.save_logs(logs)
        testbed.down()


def _given(kubeconfig: Path) -> Cluster:
    if not kubeconfig.is_file():
        pytest.fail(f"{GIVEN} names {kubeconfig}, which is not there", pytrace=False)
    if Folders(kubeconfig.parent).state.is_file():
        testbed = Testbed(kubeconfig.parent, kept=True)
        return Cluster(testbed.kubectl, testbed)
    program = shutil.which("kubectl")
    if program is None and programs.are_built():
        program = str(programs.programs_folder() / "kubectl")
    if program is None:
        cannot("there is no kubectl on the PATH")
    return Cluster(Kubectl(str(program), kubeconfig), None)


def images_for(cluster: Cluster, environment: Mapping[str, str] = os.environ) -> Images:
    """Return the names of parti's images: as given, or built from the Dockerfile and loaded."""
    if given := environment.get(GIVEN_IMAGES, ""):
        return parti_images.parse(given)
    if cluster.testbed is None:
        cannot(f"{GIVEN_IMAGES} does not say which images the given cluster has")
    return parti_images.build_and_load(cluster.testbed)
