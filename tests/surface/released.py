"""Records the public surface of released versions, by running their own programs.

`python -m tests.surface.released` writes the lines that `test_surface.py` checks today's version
against. For a new release, add its commit to `RELEASES` and run this.
"""

from __future__ import annotations

import subprocess
from pathlib import Path

from tests.released.programs import RELEASES, released, released_tree


def kept(version: str) -> Path:
    """Return the file with a release's recorded surface."""
    return Path(__file__).with_name(f"{version}.txt")


def printed(commit: str) -> str:
    """The surface of a release, printed by its own modules."""
    programs = released(commit)
    with released_tree(commit) as tree:
        command = programs.with_sdk("tests.surface", str(tree))
        return subprocess.run(command, capture_output=True, text=True, check=True).stdout


if __name__ == "__main__":
    for name, release in RELEASES.items():
        kept(name).write_text(printed(release), encoding="utf-8")
