"""The pages on entities, followed as a reader would."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from parti_cli.devcluster import DevCluster

ROOT = Path(__file__).parents[2]
EPOCH = re.compile(r"epoch \d+")  # depends on which worker started first


def blocks(page: str) -> list[tuple[str, str]]:
    text = (ROOT / "docs" / page).read_text()
    return re.findall(r"^```(\w+)\n(.*?)^```$", text, re.MULTILINE | re.DOTALL)


def type_in(folder: Path, command: str) -> str:
    environment = {k: v for k, v in os.environ.items() if not re.match("PARTI_|PYTEST_|STORE", k)}
    environment["PATH"] = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    done = subprocess.run(
        command,
        shell=True,
        cwd=folder,
        env=environment,
        capture_output=True,
        text=True,
        check=False,
        timeout=120,
    )
    assert done.returncode == 0, f"{command}\n{done.stdout}{done.stderr}"
    return done.stdout


@pytest.mark.process
@pytest.mark.timeout(300)
def test_each_step_of_the_tutorial_prints_what_it_shows(tmp_path: Path) -> None:
    with DevCluster(tmp_path / ".parti" / "dev"):  # ends what a failed step leaves
        for language, text in blocks("tutorial.md"):
            if language == "python":
                name, _, code = text.removeprefix("# ").partition("\n")
                (tmp_path / name).write_text(code)
                continue
            for step in text.split("$ ")[1:]:
                command, _, shown = step.partition("\n")
                printed = type_in(tmp_path, command)
                assert EPOCH.sub("", shown) in {EPOCH.sub("", printed), ""}, command
    assert (tmp_path / "cart.py").read_text() == (ROOT / "examples/cart/cart.py").read_text()


async def test_the_code_of_the_reference_runs() -> None:
    names: dict[str, Any] = {"__name__": __name__}
    for _, code in blocks("entities.md"):
        exec(compile(code, "entities.md", "exec", dont_inherit=True), names)
    await names["test_a_sale_outlives_an_upgrade"]()
