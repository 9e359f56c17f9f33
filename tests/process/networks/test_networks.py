"""Real members keep their guarantees on imperfect networks; `scenarios.py` has the assertions.

Each scenario runs in namespaces of its own, so it reaches no other host and leaves nothing behind.
"""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from parti_cli.dev.launching import import_path_environment
from tests.process.networks.namespaces import UNSHARE
from tests.process.networks.scenarios import SCENARIOS
from tests.programs import program
from tests.released.programs import released
from tests.support.layout import ROOT

pytestmark = [
    pytest.mark.process,
    pytest.mark.external,
    pytest.mark.skipif(
        sys.platform != "linux" or os.geteuid() != 0,
        reason="network namespaces and nftables need root on Linux",
    ),
]

SCENARIO_S = 280
LOG_LINES_SHOWN = 25
IN_CI = ("ipv6-dropped", "forgotten-connections", "detour")
LONG = [name for name in SCENARIOS if name not in IN_CI]


@pytest.fixture
def programs():
    probe = subprocess.run([*UNSHARE, "true"], capture_output=True, text=True, check=False)
    if probe.returncode:
        pytest.skip(f"this root cannot make namespaces: {probe.stderr.strip()}")
    return program("ip"), program("nft")


@pytest.mark.timeout(SCENARIO_S + 20)
@pytest.mark.parametrize(
    "name", [*IN_CI, *(pytest.param(each, marks=pytest.mark.long) for each in LONG)]
)
def test_calls_through_the_sdk_and_the_gateway_survive_the_network(name, programs):
    if SCENARIOS[name].release:
        released(SCENARIOS[name].release)  # builds it while the package index can be reached
    with tempfile.TemporaryDirectory() as folder:  # short, for the paths of unix sockets
        command = [sys.executable, "-m", "tests.process.networks.scenarios", name, folder]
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


@pytest.mark.long
@pytest.mark.timeout(SCENARIO_S)
@pytest.mark.usefixtures("programs")
def test_the_benchmark_of_dead_members_prints_its_ratio():
    command = [sys.executable, "-m", "tests.bench.dead_members", "--dead=1", "--seconds=1"]
    output = subprocess.check_output(command, env=import_path_environment(), cwd=ROOT, text=True)
    assert float(output.partition("ratio:")[2]) > 0
