"""The console script reports each startup failure in one line, with its exit code."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from parti_operator.main import start

ROOT = Path(__file__).parents[2]
_VARIABLES = {"PYTHONPATH": "operator:sidecar:proto", "PATH": "/usr/bin"}
_NAMELESS = """
import pwd
pwd.getpwuid = {}.__getitem__  # no users, as in a container with an arbitrary UID
from parti_operator.main import main
main()
"""
_WARNING = """
import warnings
from parti_operator import main
async def run(*_):
    warnings.warn("an odd certificate")
main._run = run
main.main()
"""


@pytest.mark.parametrize(
    ("argv", "environ", "words"),
    [
        (["--nonsense"], {}, "unrecognized arguments"),
        (["--log-level", "loud"], {}, "--log-level: must be debug"),
        ([], {"PARTI_OPERATOR_FAILPOINT": "sometimes"}, "PARTI_OPERATOR_FAILPOINT"),
    ],
)
def test_invalid_settings_exit_with_code_2(
    argv: list[str], environ: dict[str, str], words: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert start(argv, environ) == 2
    stderr = capsys.readouterr().err
    assert stderr.startswith("parti-operator: ")
    assert words in stderr
    assert stderr.count("\n") == 1


def _run(
    *flags: str, program: tuple[str, ...] = ("-m", "parti_operator")
) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, *flags, *program],
        cwd=ROOT,
        env=_VARIABLES,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )


@pytest.mark.slow
def test_the_operator_cannot_start_without_credentials() -> None:
    ended = _run()
    assert ended.returncode == 2
    assert ended.stderr.startswith("parti-operator: cannot load Kubernetes credentials")
    assert ended.stderr.count("\n") == 1


@pytest.mark.slow
def test_a_user_without_a_home_gets_the_same_error() -> None:
    ended = _run(program=("-c", _NAMELESS))
    assert ended.returncode == 2
    assert ended.stderr.startswith("parti-operator: cannot load Kubernetes credentials")


@pytest.mark.slow
def test_a_warning_of_a_library_is_a_line_of_json() -> None:
    [line] = _run(program=("-c", _WARNING)).stderr.splitlines()
    assert "an odd certificate" in str(json.loads(line))


@pytest.mark.slow
def test_optimised_python_is_refused() -> None:
    ended = _run("-O")
    assert ended.returncode == 2
    assert "-O" in ended.stderr


@pytest.mark.slow
def test_help_works_without_kubernetes() -> None:
    ended = subprocess.run(
        [sys.executable, "-m", "parti_operator", "--help"],
        cwd=ROOT,
        env=_VARIABLES,
        capture_output=True,
        text=True,
        timeout=60,
        check=True,
    )
    assert "PARTI_OPERATOR_NAMESPACES" in ended.stdout
    assert "KUBECONFIG" in ended.stdout
