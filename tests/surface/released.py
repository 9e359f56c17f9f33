"""Records the public surface of released versions, by running their own programs.

`python -m tests.surface.released` writes the lines that `test_surface.py` checks today's version
against. For a new release, add its commit to `RELEASES` and run this. A release's file holds only
the lines that no earlier release had.
"""

from __future__ import annotations

import subprocess
from pathlib import Path

from tests.released.programs import RELEASES, released, released_tree


def kept(version: str) -> Path:
    """Return the file with the lines that a release added."""
    return Path(__file__).with_name(f"{version}.txt")


def recorded(version: str) -> list[str]:
    """Return the lines that a release added, from its file."""
    return kept(version).read_text(encoding="utf-8").splitlines()


def added(version: str) -> list[str]:
    """Return the lines that a release prints and that the files of earlier releases lack."""
    versions = list(RELEASES)
    earlier = {line for each in versions[: versions.index(version)] for line in recorded(each)}
    return [line for line in printed(RELEASES[version]).splitlines() if line not in earlier]


def printed(commit: str) -> str:
    """The surface of a release, printed by its own modules."""
    programs = released(commit)
    with released_tree(commit) as tree:
        command = programs.with_sdk("tests.surface", str(tree))
        return subprocess.run(command, capture_output=True, text=True, check=True).stdout


if __name__ == "__main__":
    for name in RELEASES:
        kept(name).write_text("\n".join([*added(name), ""]), encoding="utf-8")
