"""Follow a page as a reader does: save its programs, type its commands, compare their output."""

import os
import re
import subprocess
import sys
from pathlib import Path

from tests.kube.scenarios.console import commands, difference, section
from tests.manual.pages import fenced, written

COMMAND_DEADLINE_S = 120


def type_in(folder: Path, command: str, exit_code: int = 0) -> str:
    """Run a command and return its stdout, or its stderr if it is expected to fail."""
    foreign = re.compile("PARTI_|PYTEST_|STORE|(?i:.*_proxy)")
    environment = {name: value for name, value in os.environ.items() if not foreign.match(name)}
    environment["PATH"] = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    done = subprocess.run(
        command,
        shell=True,
        cwd=folder,
        env=environment,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
        timeout=COMMAND_DEADLINE_S,
    )
    assert done.returncode == exit_code, f"{command}\n{done.stdout}{done.stderr}"
    return done.stderr if exit_code else done.stdout


def owner_of(key: str, folder: Path) -> str:
    """Return the member of the folder's local cluster that owns the key, or ""."""
    printed = type_in(folder, f"parti dev run -- parti locate --key {key}")
    return "".join(re.findall(r"\bm\d+\b", printed)[:1])


def follow(page: Path, folder: Path, without: str = "", killed_key: str = "") -> None:
    """Follow a page, except for the section with the title `without`.

    With `killed_key`, the page must kill that key's owner, and the next command find a new one.
    """
    whole, owners, killed = written(page), [], ""
    for language, text in fenced(whole.replace(section(whole, without), "") if without else whole):
        if language == "python":
            name, _, code = text.removeprefix("# ").partition("\n")
            (folder / name).parent.mkdir(exist_ok=True)
            (folder / name).write_text(code)
        for pasted in commands(f"```{language}\n{text}```"):
            kills = killed_key and pasted.command.startswith("parti dev kill ")
            if kills:
                killed = pasted.command.split()[-1]
                owners.append(owner_of(killed_key, folder))
            assert not difference(pasted, type_in(folder, pasted.command))
            if len(owners) == 1 and not kills:
                owners.append(owner_of(killed_key, folder))
    if killed_key:
        before, after = owners
        assert before == killed
        assert after not in (killed, "")
