"""Records the public surface of the last release, by running its own programs.

`python -m tests.surface.released` writes the lines that `test_surface.py` checks today's version
against.
"""

import subprocess
from pathlib import Path
from typing import Final

from tests.released.programs import LAST_RELEASE, released, released_tree

RECORD: Final = Path(__file__).with_name("released.txt")


def printed() -> str:
    """Return the surface of the last release, printed by its own modules."""
    programs = released(LAST_RELEASE)
    with released_tree(LAST_RELEASE) as tree:
        command = programs.with_sdk("tests.surface", str(tree))
        return subprocess.run(command, capture_output=True, text=True, check=True).stdout


if __name__ == "__main__":
    RECORD.write_text(printed(), encoding="utf-8")
