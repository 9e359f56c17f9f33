"""Run the demo and save the end of its output as `docs/images/demo.svg`, for the README."""

import io
import os
import re
import subprocess
import sys
from pathlib import Path

from rich.console import Console
from rich.terminal_theme import MONOKAI
from rich.text import Text

ROOT = Path(__file__).resolve().parent.parent
PICTURE = ROOT / "docs" / "images" / "demo.svg"
_FIRST_STEP_SHOWN = "== Crash"
_COLUMNS = 112
_DEADLINE_S = 300
_WEB_FONT = re.compile(r"@font-face \{.*?\}", re.DOTALL)


def run_demo() -> str:
    """Return the demo's coloured output. Exit if the demo fails."""
    done = subprocess.run(
        [sys.executable, "-m", "examples.demo"],
        cwd=ROOT,
        env={**os.environ, "FORCE_COLOR": "1", "TERM": "xterm-256color"},
        stdout=subprocess.PIPE,
        text=True,
        check=False,
        timeout=_DEADLINE_S,
    )
    if done.returncode:
        sys.exit(f"{done.stdout}\nthe demo failed, so {PICTURE.name} is unchanged")
    return done.stdout


def picture(output: str) -> str:
    """Return an SVG of the output from the crash on, which loads no web font."""
    text = Text.from_ansi(output.rstrip())
    console = Console(record=True, width=_COLUMNS, file=io.StringIO())
    console.print(text[text.plain.index(_FIRST_STEP_SHOWN) :])
    svg = _WEB_FONT.sub("", console.export_svg(title="make demo", theme=MONOKAI, unique_id="demo"))
    return "".join(f"{line.strip()}\n" for line in svg.splitlines() if line.strip())


if __name__ == "__main__":
    PICTURE.write_text(picture(run_demo()), encoding="utf-8")
