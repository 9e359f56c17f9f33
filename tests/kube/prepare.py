"""Fills the caches of the testbed without starting a cluster: `make kube-deps`.

`make kube` builds the same programs and images on demand. CI runs this earlier, as its own step.
"""

import sys

from tests.kube import parti_images
from tests.kube.testbed import host, programs
from tests.kube.testbed.commands import TestbedError
from tests.programs import PROGRAMS


def main() -> None:
    """Install the testbed's packages, and build its programs and parti's images."""
    if reason := host.obstacle():
        raise TestbedError(reason)
    host.install_packages()
    PROGRAMS["docker-registry"].get("docker-registry")
    parti_images.build()
    programs.build()


if __name__ == "__main__":
    try:
        main()
    except TestbedError as failure:
        sys.exit(f"testbed: {failure}")
