"""Have kubectl and helm parse the pages' commands, and buildah those of `docker build`.

With `--help` they check subcommands and options, and contact nothing. The testbed provides these
programs, so the test that calls this is among those of Kubernetes.
"""

import os
import re
import subprocess
from itertools import takewhile
from pathlib import Path

from tests.manual.pages import PAGES, SHELLS, command_lines, commands_in_prose, fenced, written

_MISTAKES = (
    "kubectl logs a --previus",
    "kubectl rollout restrat a",
    "kubectl descibe pod",
    "helm upgrade a b --reuse-value",
    "helm rolback a",
    "docker build --targt a .",
)


def is_parsed(line: list[str]) -> bool:
    if line[:2] == ["kubectl", "parti"]:
        return False
    return line[0] in {"kubectl", "helm"} or line[:2] == ["docker", "build"]


def _refusal(line: tuple[str, ...], programs: Path) -> str:
    program, *arguments = takewhile("--".__ne__, line)
    command = list(takewhile(lambda word: word[0] not in "-.", arguments))
    arguments.insert(len(command), "--help")  # buildah takes no option after its argument
    done = subprocess.run(
        ["buildah" if program == "docker" else programs / program, *arguments],
        env=os.environ | {"KUBECONFIG": os.devnull, "LC_ALL": "C"},
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    if done.returncode:
        return f"exit code {done.returncode}: {done.stderr}"
    # An unknown subcommand gets the help of its group.
    is_group = re.search(r"^\w.* Commands:$", done.stdout, re.MULTILINE)
    return "no such subcommand" if is_group and " ".join(command) not in done.stdout else ""


def assert_that_all_parse(programs: Path) -> None:
    assert [line for line in _MISTAKES if not _refusal(tuple(line.split()), programs)] == []
    lines = []
    for text in map(written, PAGES):
        lines += commands_in_prose(text)
        for language, code in fenced(text):
            lines += command_lines(language, code) if language in SHELLS else []
    distinct = set(map(tuple, filter(is_parsed, lines)))
    refused = {line: why for line in distinct if (why := _refusal(line, programs))}
    assert distinct
    assert not refused, refused
