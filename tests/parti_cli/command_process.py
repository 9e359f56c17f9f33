"""Run the command `parti` as a process."""

import subprocess
import sys

from parti_cli.dev.launching import import_path_environment


def parti(*arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-m", "parti_cli.main", *arguments],
        env=import_path_environment(),
        capture_output=True,
        text=True,
        check=False,
        timeout=30,
    )
