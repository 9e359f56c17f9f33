"""Fills the caches of the testbed without starting a cluster: `make kube-deps`.

`make kube` builds the same programs and images on demand. CI runs this earlier, beside other tests.
"""

from __future__ import annotations

import sys

import pytest

from tests.kube import parti_images
from tests.kube.testbed import host, programs
from tests.kube.testbed.commands import TestbedError, say
from tests.released.programs import released, released_tree


def main() -> None:
    """Install the testbed's packages, and build its programs and parti's images."""
    if reason := host.obstacle():
        raise TestbedError(reason)
    host.install_packages()
    parti_images.build()
    programs.build()
    try:
        released()
    except pytest.skip.Exception as reason:
        say(f"the images of the upgrade's test are not built: {reason}")
        return
    with released_tree() as source:
        parti_images.build_released(source)


if __name__ == "__main__":
    try:
        main()
    except TestbedError as failure:
        sys.exit(f"testbed: {failure}")
