"""`make bench` runs every load and produces valid figures."""

import json
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from tests.bench.messages import go_command
from tests.programs import program

ROOT = Path(__file__).resolve().parents[3]
PARTS = "group,placement,kv,tls"
DEADLINE_S = 110.0
END_S = 20.0

pytestmark = pytest.mark.process


def run(command: list[str]) -> str:
    """Run a command and return its stdout. On timeout, send SIGINT so that it cleans up."""
    pipe = subprocess.PIPE
    with subprocess.Popen(command, cwd=ROOT, stdout=pipe, stderr=pipe, text=True) as process:
        try:
            printed, errors = process.communicate(timeout=DEADLINE_S)
        except subprocess.TimeoutExpired:
            process.send_signal(signal.SIGINT)
            process.communicate(timeout=END_S)
            raise
    assert process.returncode == 0, errors
    return printed


@pytest.mark.external  # runs openssl
def test_a_short_round_has_all_its_figures(tmp_path: Path) -> None:
    command = [sys.executable, "-m", "tests.bench", "--quick", "--alone", "--only", PARTS]
    printed = run([*command, "--out", str(tmp_path)])
    [path] = tmp_path.glob("*.json")
    written: dict[str, Any] = json.loads(path.read_text(encoding="utf-8"))
    parts = {name[:3] for name in (*written["loads"], *written)}
    assert {"(d)", "(f)", "(h)", "(i)"} <= parts
    assert written["ratios"]
    for name, load in written["loads"].items():
        assert load["per_second"]["median"] > 0, name
        assert 0 < load["p50_ms"]["median"] <= load["p99_ms"]["median"], name
        assert load["cpu_us"]["median"] > 0, name
        assert name in printed, "the table lacks it"


def test_each_kind_of_pause_is_measured(tmp_path: Path) -> None:
    run([sys.executable, "-m", "tests.bench", "--quick", "--only", "moves", "--out", str(tmp_path)])
    [path] = tmp_path.glob("*.json")
    written: dict[str, Any] = json.loads(path.read_text(encoding="utf-8"))
    pauses = [figure for name, figure in written.items() if name.startswith("(e)")]
    assert [each["count"] for each in pauses] == [2, 32, 32], "a victim owns a third"
    assert all(each["p50_ms"] > 0 for each in pauses)


@pytest.mark.external
@pytest.mark.long  # installs Restate, which only the benchmark needs
@pytest.mark.alone
@pytest.mark.parametrize(
    ("options", "rows"), [(["entities"], 3), (["maps", "--in-flight", "1,2"], 2)]
)
def test_entities_are_measured_beside_restate(tmp_path: Path, options, rows) -> None:
    for name in ("restate-server", "granian", "calls_go"):
        program(name)
    command = [sys.executable, "-m", "tests.bench", "--quick", "--only", *options]
    run([*command, "--out", str(tmp_path)])
    [path] = tmp_path.glob("*.json")
    written: dict[str, Any] = json.loads(path.read_text(encoding="utf-8"))
    if written["left_out"]:
        pytest.skip(written["left_out"][0])
    assert len(written["ratios"]) == rows
    assert all(ratio["median"] > 0 for ratio in written["ratios"].values())


@pytest.mark.external
def test_messages_and_growth_are_measured(tmp_path: Path) -> None:
    program("nats-server")
    program("http-load")
    go_command()
    command = [sys.executable, "-m", "tests.bench", "--quick", "--only", "messages,growth"]
    printed = run([*command, "--cells", "1,256,2", "4,1048576,2", "--out", str(tmp_path)])
    [path] = tmp_path.glob("*.json")
    written: dict[str, Any] = json.loads(path.read_text(encoding="utf-8"))
    assert len(written["ratios"]) == 10, "four ways, and Go against Python, in two cells"
    assert "| Go module over gRPC | " in printed
    assert all(ratio["median"] > 0 for ratio in written["ratios"].values())
    assert 1 < written["growth"][0]["Failover, s"] < 3
