"""Runs a module of this folder in namespaces of its own, where it reaches no other host."""

import os
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from parti_cli.dev.launching import import_path_environment
from tests.process.networks.namespaces import UNSHARE
from tests.programs import program
from tests.support.layout import ROOT

MARKS = [
    pytest.mark.process,
    pytest.mark.external,
    pytest.mark.skipif(
        sys.platform != "linux" or os.geteuid() != 0,
        reason="network namespaces and nftables need root on Linux",
    ),
]

SCENARIO_S = 280
LOG_LINES_SHOWN = 25


def namespace_programs():
    """Return the paths of `ip` and `nft`. Skips the test if no namespace can be made."""
    probe = subprocess.run([*UNSHARE, "true"], capture_output=True, text=True, check=False)
    if probe.returncode:
        pytest.skip(f"this root cannot make namespaces: {probe.stderr.strip()}")
    return program("ip"), program("nft")


def run_isolated(module, *arguments, programs):
    """Run the module with these arguments, a folder and the programs; assert that it succeeds."""
    with tempfile.TemporaryDirectory() as folder:  # short, for the paths of unix sockets
        command = [sys.executable, "-m", f"tests.process.networks.{module}", *arguments, folder]
        try:
            ended = subprocess.run(
                [*UNSHARE, *command, *programs],
                env=import_path_environment(),
                cwd=ROOT,
                timeout=SCENARIO_S,
                check=False,
            )
        finally:
            for log in sorted(Path(folder).glob("*/*.log")):
                lines = log.read_text().splitlines()[-LOG_LINES_SHOWN:]
                sys.stdout.write("\n".join([f"--- {log}", *lines, ""]))
    assert ended.returncode == 0, "the scenario's traceback is in the captured stderr"
