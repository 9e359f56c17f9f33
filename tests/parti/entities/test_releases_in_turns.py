"""Workers of releases and of today take turns on one database, while the application changes."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from tests.released.programs import RELEASES, released

pytestmark = [pytest.mark.external, pytest.mark.timeout(900)]
SCRIPT = Path(__file__).with_name("releases_in_turns.py")


@pytest.fixture
def step(tmp_path):
    """Run a step with a release's worker; return what its account and its journal then hold."""
    names = ("0.3", "0.4", "0.5", "0.6", "0.7", "0.8", "0.9", "0.10", "0.11", "0.12", "0.13")
    pythons = {name: released(RELEASES[f"{name}.0"]).python for name in names}

    def run(release: str, classes: str, name: str) -> list[str]:
        python = pythons.get(release, sys.executable)
        command = [python, "-I", SCRIPT, f"sqlite:///{tmp_path}/entities.db", classes, name]
        done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=120)
        assert done.returncode == 0, done.stderr
        return done.stdout.splitlines()

    return run


def booked(times: int) -> str:
    return " ".join(f"Deposit:{2 * at} Withdrawal:{2 * at}:rent" for at in range(times))


def test_each_release_reads_and_extends_the_unions_of_the_others(step):
    entries = 0
    for times, release in enumerate(("0.4", "today", "0.3", "today", "0.4", "0.3", "0.4"), 1):
        entries += release != "0.3"  # which has no logs
        expected = [booked(times)] if release == "0.3" else [booked(times), booked(entries)]
        assert step(release, "old", "book") == expected, release
    step("today", "old", "read")  # which adds the table
    assert step("today", "new", "read")[0] == booked(7)


@pytest.mark.parametrize(
    ("writer", "reader"),
    [
        pair
        for old in ("0.5", "0.6", "0.7", "0.8", "0.9", "0.10", "0.11", "0.12", "0.13")
        for pair in ((old, "today"), ("today", old))
    ],
)
def test_union_tables_pass_between_releases_and_today(step, writer, reader):
    step(writer, "old", "book")
    assert step(reader, "new", "read") == [booked(1), booked(1)]


def test_a_table_outlasts_the_turns_of_older_releases_on_other_fields(step):
    step("today", "new", "order")
    step("today", "old", "book")
    step("0.3", "old", "count")
    step("0.4", "old", "count")
    step("today", "old", "shift")
    orders = "Order:plums:5:for plums Order:pears:1:for pears Order:figs:1:no"
    assert step("today", "new", "read") == [f"{booked(1)} {orders}", booked(1)]
    for release in ("0.4", "0.3"):
        assert step(release, "new", "read")[0] == f"{booked(1)} {orders}"
