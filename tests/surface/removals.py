"""Decides which lines of the last release's surface may be gone: those with an upgrade step.

Each row of `removed.tsv` has a released line, a tab, and the name that the line loses or changes.
The row counts only if "Before you upgrade" in the changelog's newest section shows that name as
code.
"""

import re
from collections.abc import Iterable, Mapping
from pathlib import Path

from tests.support.layout import ROOT


def removed() -> dict[str, str]:
    """Return the name of each line that was removed on purpose."""
    rows = Path(__file__).with_name("removed.tsv").read_text(encoding="utf-8").splitlines()
    return dict(row.split("\t") for row in rows)


def unannounced(gone: Iterable[str], names: Mapping[str, str], changelog: str = "") -> list[str]:
    """Return the vanished lines for which the changelog, by default today's, gives no step."""
    newest = re.split(r"(?m)^## \d.*", changelog or (ROOT / "CHANGELOG.md").read_text("utf-8"))[1]
    steps = newest.partition("\n### Before you upgrade\n")[2].partition("\n### ")[0]
    code = " ".join(re.findall(r"`([^`\n]+)`", steps))
    return [
        line
        for line in gone
        if line not in names or not re.search(rf"(?<!\w){re.escape(names[line])}(?!\w)", code)
    ]
