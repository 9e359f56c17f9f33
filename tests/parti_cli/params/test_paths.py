"""Paths at the command line: no shell expands the ~ of `--dir=~/x`, or of a file of variables."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.parti_cli.conftest import Run


@pytest.fixture(autouse=True)
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    made = tmp_path.resolve() / "home"
    made.mkdir()
    monkeypatch.setenv("HOME", str(made))
    monkeypatch.chdir(tmp_path)
    return made


@pytest.mark.parametrize(
    "line",
    [
        "dev status --dir=~/x",
        "members --tls-dir=~/x",
        "items add t --file=~/x",
        "nats prepare S --subject a.* --partitions 1 --dry-run --creds=~/x",
    ],
)
def test_a_path_of_the_home_is_looked_for_there(run: Run, home: Path, line: str) -> None:
    assert f"{home}/x" in run(*line.split()).stderr


def test_what_lies_in_a_folder_named_tilde_is_still_found(run: Run, home: Path) -> None:
    Path("~/x").mkdir(parents=True)
    assert f"{home.parent}/~/x" in run("dev", "status", "--dir=~/x").stderr


def test_quotes_and_line_ends_of_a_file_of_variables_are_dropped(run: Run, home: Path) -> None:
    assert f"cluster in {home}/x\n" in run("dev", "status", '--dir="~/x"\r').stderr
