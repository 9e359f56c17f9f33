"""No check refuses or blocks a correct program, or runs its method twice."""

import sys
from random import Random

import pytest

from tests.parti.entities.correct import class_changes, reminders, retries
from tests.parti.entities.correct.histories import History
from tests.support.seeds import chosen_seeds

pytestmark = [
    pytest.mark.slow,
    pytest.mark.seeded,
    pytest.mark.parametrize("seed", chosen_seeds(12, new=300)),
    pytest.mark.filterwarnings("ignore:Pydantic serializer"),  # for a subclass in a union
]


@pytest.fixture
def story(request, seed):
    """Collect what happened, which pytest shows after a failure."""
    lines = []
    yield lines
    replay = f"replay: PARTI_SEED={seed} pytest {request.node.nodeid.partition('[')[0]}"
    print(*lines, replay, sep="\n")  # noqa: T201
    for name in [name for name in sys.modules if name.startswith("shop")]:
        del sys.modules[name]


@pytest.fixture(scope="module")
def processes():
    with retries.processes(1, 2) as started:
        yield started


async def test_edits_releases_rollbacks_and_hotfixes_start_and_lose_nothing(seed, story, tmp_path):
    await History(Random(seed), tmp_path, story).run()


async def test_safe_class_changes_and_converted_versions_start(seed, story):
    await class_changes.run(Random(seed), story)


def test_an_equal_retry_at_another_process_gets_the_first_response(
    seed, story, processes, tmp_path
):
    retries.run(seed, *processes, tmp_path, story)


async def test_a_reminder_that_is_set_again_loses_no_run(seed, story):
    await reminders.run(Random(seed), story)
