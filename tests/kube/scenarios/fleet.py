"""The clusters and images of a test that upgrades the operator."""

import os
from dataclasses import dataclass
from pathlib import Path

from tests.kube.scenarios.harness import Harness
from tests.kube.scenarios.installation import Installation
from tests.kube.scenarios.objects import SIDECAR
from tests.kube.testbed import layout, programs
from tests.kube.testbed.commands import run
from tools.render_manifests import NAMESPACE

HELM_DEADLINE_S = 180.0
CHART = layout.REPOSITORY / "charts" / "parti"


@dataclass(frozen=True, slots=True)
class Fleet:
    """An operator that Helm installed, and two clusters."""

    kubeconfig: Path
    operator: Installation
    former: str  # the released sidecar's image
    pinned: Harness
    free: Harness

    def helm(self, *arguments: str | Path) -> str:
        """Run Helm, and wait for the operator."""
        program = programs.programs_folder() / "helm"
        where = ("--namespace", NAMESPACE, "--wait", f"--timeout={HELM_DEADLINE_S:.0f}s")
        environment = {**os.environ, "KUBECONFIG": str(self.kubeconfig)}
        command = [program, *arguments, *where]
        return run(command, deadline_s=HELM_DEADLINE_S + 10, environment=environment)


def images_of(harness: Harness) -> set[str]:
    """Return the sidecar images of the cluster's pods."""
    specs = (pod["spec"]["initContainers"] for pod in harness.pods())
    return {each["image"] for spec in specs for each in spec if each["name"] == SIDECAR}
