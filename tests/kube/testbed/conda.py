"""Install packages of conda-forge with micromamba."""

import shutil
from collections.abc import Iterable, Sequence
from pathlib import Path

from tests.kube.testbed.commands import TestbedError, run

INSTALL_DEADLINE_S = 1_200.0
_ENVIRONMENT = "env"


def create(packages: Sequence[str], prefix: Path, *more: str) -> None:
    """Create an environment with the packages, each as NAME=VERSION; `more` are options."""
    if not (micromamba := shutil.which("micromamba")):
        wanted = ", ".join(packages)
        raise TestbedError(f"install micromamba, which fetches {wanted} from conda-forge")
    shutil.rmtree(prefix, ignore_errors=True)
    options = ["--yes", "--quiet", "--override-channels", "--channel=conda-forge", *more]
    command = [micromamba, "create", *options, f"--prefix={prefix}", *packages]
    run(command, deadline_s=INSTALL_DEADLINE_S, patient=True)


def install(packages: Sequence[str], programs: Iterable[str], folder: Path) -> None:
    """Install the packages, each as NAME=VERSION, and link their `programs` into `folder`.

    The programs stay in their environment, below `folder`, because they may need its libraries. The
    links are made last, so an interrupted installation leaves none.
    """
    create(packages, folder / _ENVIRONMENT)
    for name in programs:
        (folder / name).unlink(missing_ok=True)
        (folder / name).symlink_to(f"{_ENVIRONMENT}/bin/{name}")
