"""The programs exempt their imports from garbage collection, and nothing else."""

import gc
import json
import subprocess
import sys

import pytest
from click.testing import CliRunner

from parti_cli.dev.launching import import_path_environment
from parti_cli.main import root

# Runs a program whose only output is the help of a command. The help's callback reports the state
# of the collector, and leaves an object in a reference cycle for the exit.
PROGRAM = """
import gc, importlib, json, sys, click

class Cycle:
    def __del__(self):
        print("finalized")

def collections():
    return sum(each["collections"] for each in gc.get_stats())

def is_frozen(value):
    return not any(each is value for each in gc.get_objects())

def counting(name, load=importlib.import_module):
    began, module = collections(), load(name)
    if name.startswith("parti_cli.commands."):
        seen["collections"] = collections() - began
    return module

def report(*_):
    seen["frozen"] = is_frozen(vars(sys.modules[sys.argv[0]]))
    seen["collector"] = gc.isenabled() and gc.get_threshold() == thresholds
    cycle = Cycle()
    cycle.itself = cycle
    return json.dumps(seen)

thresholds, seen = gc.get_threshold(), {}
program = importlib.import_module(sys.argv.pop(1))
assert gc.isenabled() and not is_frozen(vars(program)), "an import changes nothing"
sys.argv[0] = sys.argv.pop(1)
importlib.import_module, click.Command.get_help = counting, report
program.main()
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("program", "imported", "command", "during_import"),
    [
        ("parti_cli.main", "parti_cli.commands.lock", "lock", {"collections": 0}),
        ("parti_cli.plugin", "parti_cli.plugin", "status", {}),
    ],
)
def test_a_command_runs_with_the_usual_collector_and_frozen_imports(
    program, imported, command, during_import
):
    ended = subprocess.run(
        [sys.executable, "-P", "-c", PROGRAM, program, imported, command, "--help"],
        env=import_path_environment(),
        capture_output=True,
        text=True,
        check=True,
        timeout=30,
    )
    seen, *rest = ended.stdout.splitlines()
    assert json.loads(seen) == {**during_import, "frozen": True, "collector": True}
    assert rest == ["finalized"]


def test_a_program_that_runs_a_command_itself_keeps_its_collector():
    own = [[]]
    assert CliRunner().invoke(root, ["members", "--help"]).exit_code == 0
    assert any(each is own for each in gc.get_objects())
