"""Path options expand ~, which shells do not do in `--dir=~/x` or in env files."""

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
def test_a_tilde_expands_to_the_home_folder(run: Run, home: Path, line: str) -> None:
    assert f"{home}/x" in run(*line.split()).stderr


def test_an_existing_folder_named_tilde_is_not_expanded(run: Run, home: Path) -> None:
    Path("~/x").mkdir(parents=True)
    assert f"{home.parent}/~/x" in run("dev", "status", "--dir=~/x").stderr


def test_an_env_file_may_leave_a_line_end_but_no_quotes(run: Run, home: Path) -> None:
    assert f"cluster in {home}/x\n" in run("dev", "status", "--dir=~/x\r").stderr
    assert "has quotes" in run("dev", "status", '--dir="~/x"\r').stderr
