"""Runs the small applications whose data is archived, with the SDK of any release."""

import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from tests.released.programs import ROOT, Programs

FLEET: Final = ROOT / "tests/released/fleet"
BILLING: Final = ROOT / "tests/process/upgrades/billing"
VEHICLES: Final = "tests.parti.entities.database.fleet_worker"
TABLE: Final = ("Vehicle", "vehicles", "depot:text", "odometer:number")
MILES, KM = "Trip(distance=10)", "Trip(distance=16)"
BOOKED: Final = 6  # items of the archived account


def run(programs: Programs, module: str, *arguments: object) -> str:
    """Run a module with the packages of a release, and return its output."""
    return _output(programs.with_sdk(module, *map(str, arguments)))


def run_version(
    programs: Programs, application: Path, version: int, *arguments: object, lines: str = ""
) -> str:
    """Run a version of an application with these lines as its input, and return its output."""
    with deployed(application, version) as main:
        return _output([programs.python, "-E", main, *map(str, arguments)], lines)


@contextmanager
def deployed(application: Path, version: int) -> Iterator[str]:
    """Yield the program of a version, whose classes are in the module named as the folder."""
    with TemporaryDirectory() as name:
        folder = shutil.copytree(application, Path(name, "application"))
        (folder / f"{application.name}_v{version}.py").rename(folder / f"{application.name}.py")
        yield str(folder / "main.py")


def billing_model(count: int) -> list[list[list[object]]]:
    """Return the items, log entries and reminded items of version 3 after `count` bookings."""
    items = [
        ["Credit" if at % 2 else "Charge", (-1) ** at * (at + 1), "UTC" if at % 3 else "CET"]
        for at in range(count)
    ]
    return [items, items, [item for at, item in enumerate(items) if at % 5 < 2]]


def _output(command: list[str], lines: str = "") -> str:
    done = subprocess.run(
        command, input=lines, cwd=ROOT, capture_output=True, text=True, check=False, timeout=600
    )
    assert done.returncode == 0, done.stderr[-5_000:]
    return done.stdout
