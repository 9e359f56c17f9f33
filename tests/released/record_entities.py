"""Has the last release write entities to SQLite and PostgreSQL, and archives both databases.

`python -m tests.released.record_entities [NAME...]` creates `stored/NAME-VERSION.tar.xz` for each
name in `WRITERS`. With `--today`, today's code writes a format that no release has yet. With
`--python 3.11`, the release runs on that Python, which becomes part of the archive's name.
"""

import argparse
import os
import subprocess
import sys
import tomllib
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final

from tests.parti.entities.spellings import registries, usage
from tests.released.applications import (
    BILLING,
    BOOKED,
    FLEET,
    KM,
    MILES,
    TABLE,
    VEHICLES,
    run,
    run_version,
)
from tests.released.archives import STORED
from tests.released.databases import record
from tests.released.programs import TODAY, Programs, released, released_tree
from tests.sdks.releases.desks import write_desks
from tests.support.postgres import running_postgres

REGISTRIES: Final = 13  # these seeds have each key, row and field
Writer = Callable[[Programs, str, Path], object]


def module(name: str, *arguments: str) -> Writer:
    return lambda programs, url, _: run(programs, f"tests.released.{name}", url, *arguments)


def write_journal(_programs: Programs, url: str, _folder: Path) -> None:
    """Run the release's source and test helpers, which need today's test packages."""
    with released_tree() as tree:
        tools = tomllib.loads((tree / "pyproject.toml").read_text())["tool"]
        path = (str(tree / folder) for folder in tools["pytest"]["ini_options"]["pythonpath"])
        command = [sys.executable, str(Path(__file__).with_name("journal.py")), url]
        environment = os.environ | {"PYTHONPATH": os.pathsep.join(path)}
        subprocess.run(command, env=environment, check=True, timeout=90)


def write_versions(programs: Programs, url: str, folder: Path) -> None:
    """Let each version of the fleet drive once, and keep the file of shapes after each."""
    shapes = b""
    for version, trip in ((1, MILES), (2, KM)):
        line = f"van(call_id='{version}').drive({trip})\n"
        assert trip in run_version(programs, FLEET, version, "sandbox", url, 1, lines=line)
        file = folder / f"shapes-{version}.json"
        if shapes:
            file.write_bytes(shapes)
        run_version(programs, FLEET, version, "record", file)
        shapes = file.read_bytes()


def write_billing(programs: Programs, url: str, _folder: Path) -> None:
    run_version(programs, BILLING, 1, "sandbox", url, 1, 0, BOOKED)


def write_tables(programs: Programs, url: str, _folder: Path) -> None:
    """Leave query tables over entities of two versions."""
    run(programs, VEHICLES, url, 1, *"abc")
    run(programs, "parti.entities", "table", url, *TABLE, "due:time")
    run(programs, "parti.entities", "table", url, "Vehicle", "dates", "due:date")
    run(programs, VEHICLES, url, 2, "a")


def write_library(programs: Programs, url: str, folder: Path) -> None:
    run(programs, "tests.released.library", url, folder / "shapes.json")


def write_rows(programs: Programs, url: str, folder: Path, step: str = "fill") -> None:
    """Fill generated generic entities. Their sources are archived, so the generator may change."""
    for seed in range(REGISTRIES):
        (folder / f"{seed}.py").write_text(registries.source(seed))
    run(programs, usage.__name__, step, folder, url)


WRITERS: Final[dict[str, Writer]] = {
    "entities": module("shop"),
    "journal": write_journal,
    "logs": module("chat"),
    "maps": module("meters"),
    "unions": module("unions", "old", "book"),
    "receipts": module("receipts"),
    "tells": module("tells"),
    "erased": module("erased", "write"),
    "generics": module("generics"),
    "library": write_library,
    "versions": write_versions,
    "billing": write_billing,
    "tables": write_tables,
    "rows": write_rows,
    "desks": write_desks,
}

if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", choices=WRITERS)
    (writers := parser.add_mutually_exclusive_group()).add_argument("--today", action="store_true")
    writers.add_argument("--python", default="")
    given = parser.parse_args()
    writing = TODAY if given.today else released(python=given.python)
    label = writing.version.removesuffix(".dev0") + (given.python and f"-python{given.python}")
    with running_postgres() as server:
        for name in given.names or WRITERS:
            archive = STORED / f"{name}-{label}.tar.xz"
            record(partial(WRITERS[name], writing), archive, server, REGISTRIES * (name == "rows"))
