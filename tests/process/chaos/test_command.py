"""The report files that `python -m tests.chaos` writes."""

import sys
from pathlib import Path

import pytest

from tests.process.chaos import command
from tests.process.chaos.report import Report


@pytest.fixture(autouse=True)
def _elsewhere(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(command, "_run", lambda options: Report(seeds=[options.seed]))


def run(monkeypatch: pytest.MonkeyPatch, *arguments: str) -> None:
    monkeypatch.setattr(sys, "argv", ["chaos", *arguments])
    with pytest.raises(SystemExit) as ended:
        command.main()
    assert ended.value.code == 0


@pytest.mark.parametrize("kind", [(), ("--rolling",)])
def test_every_run_leaves_its_report(
    kind: tuple[str, ...], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    run(monkeypatch, "--seed", "7", *kind)
    (path,) = command.RESULTS.iterdir()
    assert Report.from_json(path.read_text()) == Report(seeds=[7])
    assert capsys.readouterr().out.endswith(f"written to {path}\n")


def test_a_merged_report_is_written_only_on_request(monkeypatch: pytest.MonkeyPatch) -> None:
    run(monkeypatch, "--report", "runs/one.json")
    run(monkeypatch, "--add", "runs/one.json", "runs/one.json")
    assert not command.RESULTS.exists()
    run(monkeypatch, "--add", "runs/one.json", "runs/one.json", "--report", "sum.json")
    assert Report.from_json(Path("sum.json").read_text()).seeds == [1, 1]
