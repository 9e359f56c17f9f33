"""Prints the public surface, one fact a line: `python -m tests.surface [TREE]`.

Pages, chart and CRD are read from the checkout TREE, by default this one. Modules come from the
interpreter, so a released version's interpreter prints that version's surface.
"""

import sys
from pathlib import Path

from tests.surface import commands, hosting, internals, pages, python_api, schemas


def surface(tree: Path) -> list[str]:
    """All lines, in order."""
    imported = {*python_api.facts(), *commands.facts(), *internals.facts(), *hosting.facts()}
    return sorted(imported | {*schemas.facts(tree), *pages.facts(tree)})


if __name__ == "__main__":
    here = Path(__file__).parents[2]
    sys.stdout.write("\n".join([*surface(Path(sys.argv[1]) if sys.argv[1:] else here), ""]))
