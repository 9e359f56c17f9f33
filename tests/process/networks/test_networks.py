"""Real members keep their guarantees on imperfect networks; `scenarios.py` has the assertions.

Each scenario runs in namespaces of its own, so it reaches no other host and leaves nothing behind.
"""

import subprocess
import sys

import pytest

from parti_cli.dev.launching import import_path_environment
from tests.process.networks.isolation import MARKS, SCENARIO_S, namespace_programs, run_isolated
from tests.process.networks.scenarios import SCENARIOS
from tests.released.programs import released
from tests.support.layout import ROOT

pytestmark = MARKS

IN_CI = ("ipv6-dropped", "forgotten-connections", "detour")
LONG = [name for name in SCENARIOS if name not in IN_CI]
# Prefixes of the scenarios that saturate the cores or measure time.
ALONE = ("large-packets", "mtu", "silent-third", "transfers", "zones")


def long_case(name):
    alone = [pytest.mark.alone] if name.startswith(ALONE) else []
    return pytest.param(name, marks=[pytest.mark.long, *alone])


@pytest.fixture
def programs():
    return namespace_programs()


@pytest.mark.timeout(SCENARIO_S + 20)
@pytest.mark.parametrize("name", [*IN_CI, *map(long_case, LONG)])
def test_calls_through_the_sdk_and_the_gateway_survive_the_network(name, programs):
    if SCENARIOS[name].release:
        released(SCENARIOS[name].release)  # builds it while the package index can be reached
    run_isolated("scenarios", name, programs=programs)


@pytest.mark.long
@pytest.mark.alone
@pytest.mark.timeout(SCENARIO_S)
@pytest.mark.usefixtures("programs")
def test_the_benchmark_of_dead_members_prints_its_ratio():
    command = [sys.executable, "-m", "tests.bench.dead_members", "--dead=1", "--seconds=1"]
    output = subprocess.check_output(command, env=import_path_environment(), cwd=ROOT, text=True)
    assert float(output.partition("ratio:")[2]) > 0
