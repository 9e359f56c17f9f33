"""Install packages of conda-forge with micromamba."""

from __future__ import annotations

import shutil
from collections.abc import Iterable, Sequence
from pathlib import Path

from tests.kube.testbed.commands import TestbedError, run

INSTALL_DEADLINE_S = 1_200.0
_ENVIRONMENT = "env"


def install(packages: Sequence[str], programs: Iterable[str], folder: Path) -> None:
    """Install the packages, each as NAME=VERSION, and link their `programs` into `folder`.

    The programs stay in their environment, below `folder`, because they may need its libraries. The
    links are made last, so an interrupted installation leaves none.
    """
    if not (micromamba := shutil.which("micromamba")):
        wanted = ", ".join(packages)
        raise TestbedError(f"install micromamba, which fetches {wanted} from conda-forge")
    prefix = folder / _ENVIRONMENT
    shutil.rmtree(prefix, ignore_errors=True)
    options = ["--yes", "--quiet", "--override-channels", "--channel=conda-forge"]
    command = [micromamba, "create", *options, f"--prefix={prefix}", *packages]
    run(command, deadline_s=INSTALL_DEADLINE_S)
    for name in programs:
        (folder / name).unlink(missing_ok=True)
        (folder / name).symlink_to(f"{_ENVIRONMENT}/bin/{name}")
