"""Runs a module of this folder on generated programs and the data that a release saved for them.

An archive has the programs' sources in `programs.json`, so the generators may change, and the
release's own results in `said.json`.
"""

import json

from tests.released.applications import run
from tests.released.archives import STORED, unpack
from tests.released.programs import TODAY


def run_on_archive(name, folder, module, *words):
    """Return the release's results, and the JSON that the module prints today."""
    unpack(STORED / f"{name}.tar.xz", folder)
    found = run(TODAY, f"tests.parti.entities.spellings.{module}", *words, folder)
    return json.loads((folder / "said.json").read_text()), json.loads(found)
