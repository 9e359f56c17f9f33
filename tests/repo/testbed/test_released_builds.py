"""`PARTI_COMPILE` applies to today's images only, because compiling a release takes minutes."""

import sys
from contextlib import nullcontext
from pathlib import Path
from unittest.mock import Mock

import pytest

from tests.kube import parti_images
from tests.kube.testbed import buildah, layout
from tests.released import programs


@pytest.fixture(autouse=True)
def compiling(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PARTI_COMPILE", "1")


def test_only_todays_images_are_compiled(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    modes: list[str] = []

    def record(*arguments: str | Path, **_: float) -> str:
        modes.extend(each for each in map(str, arguments) if each.startswith("COMPILE="))
        return ""

    monkeypatch.setattr(buildah, "_buildah", record)
    monkeypatch.setattr(buildah, "_ensure_base", Mock())
    monkeypatch.setattr(layout, "cache_folder", lambda: tmp_path)
    monkeypatch.setattr(parti_images, "released", lambda: programs.TODAY)
    parti_images.build()
    assert set(modes) == {"COMPILE=1"}
    modes.clear()
    parti_images.load_released(Mock(), layout.REPOSITORY)
    assert set(modes) == {"COMPILE=0"}


def test_a_released_wheel_is_not_compiled(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    home, python, run = tmp_path / "home", tmp_path / "python", programs._run
    python.write_text('#!/bin/sh\nprintf %s "$PARTI_COMPILE"\n')
    python.chmod(0o755)
    (tmp_path / "requirements").mkdir()
    (tmp_path / "requirements/dev.txt").touch()
    modes: list[bytes] = []

    def run_only_the_build(command: list[str], folder: Path | None = None) -> None:
        home.mkdir(exist_ok=True)
        if "hatchling" in command:
            modes.append(run(command, folder))

    monkeypatch.setattr(sys, "executable", str(python))
    monkeypatch.setattr(programs, "_run", run_only_the_build)
    monkeypatch.setattr(programs, "released_tree", lambda _: nullcontext(tmp_path))
    programs._make(home, programs.LAST_RELEASE)
    assert modes == [b"0"]
