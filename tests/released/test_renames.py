"""Workers of the last release and of today's read and write one record of releases."""

import asyncio
import json
import subprocess

import pytest

from tests.released import renaming
from tests.released.programs import released

pytestmark = [pytest.mark.external, pytest.mark.slow]
OLD, NEW = "old", "new"


@pytest.fixture(scope="module")
def old_starts():
    command = released().with_sdk(renaming.__name__)
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:

        def ask(*arguments):
            process.stdin.write(json.dumps(arguments).encode() + b"\n")
            process.stdin.flush()
            return json.loads(process.stdout.readline())

        yield lambda *arguments: asyncio.wait_for(asyncio.to_thread(ask, *arguments), 120)
        process.kill()


# Each step has the version of parti, whether the release starts, and the arguments of `starts`.
HISTORIES = {
    "a roll that adds a field": [
        (OLD, True, "a", "a"),
        (NEW, True, "ab", "b"),
        (OLD, True, "a"),
        (NEW, True, "ab"),
        (NEW, False, "ac"),
        (OLD, False, "ac"),
    ],
    "a typo": [(OLD, True, "a", "a"), (OLD, True, "ax", ""), (NEW, True, "ab"), (OLD, True, "ab")],
    "a rename over two releases": [(OLD, True, "ab", "b"), (OLD, True, "a"), (NEW, False, "ac")],
    "a hotfix after a rollback to the last release": [
        (OLD, True, "a", "a"),
        (NEW, True, "ab", "b"),
        (OLD, True, "a"),
        (NEW, True, "ac"),
        (OLD, True, "a"),
    ],
    "a hotfix after a rollback past the upgrade": [
        (OLD, True, "a", "a"),
        (OLD, True, "ab", "b"),
        (NEW, True, "ab"),
        (NEW, True, "a"),
        (NEW, True, "ac"),
    ],
    "a version without a conversion that has already run": [
        (OLD, True, "a", "a"),
        (OLD, True, "b", None, 2),
        (NEW, True, "b", "b", 2),
        (OLD, True, "b", None, 2),
        (NEW, True, "bc", None, 3),
        (NEW, False, "cd", None, 4),
    ],
}


@pytest.mark.parametrize("steps", HISTORIES.values(), ids=HISTORIES)
async def test_a_history_of_both_versions(steps, old_starts, tmp_path):
    for step in steps:
        starts = old_starts if step[0] == OLD else renaming.starts
        assert await starts(f"sqlite:///{tmp_path}/entities.db", *step[2:]) == step[1], step
