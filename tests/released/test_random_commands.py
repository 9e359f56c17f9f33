"""A released state machine and today's compute the same states from the same random log.

Two versions that disagree here would disagree in a cluster that rolls from one to the other, or
about the log in an old data directory.
"""

import json
from itertools import pairwise
from random import Random

import pytest

from tests.released.applying import Log, digests
from tests.released.archives import each_archive, unpack
from tests.released.programs import RELEASED_LEVEL, released
from tests.released.record_commands import ENTRIES, digests_by, random_log
from tests.support.seeds import chosen_seeds


def assert_same_states(log: Log, theirs: list[str]) -> None:
    ours = list(digests(log))
    assert len(theirs) == len(ours) == ENTRIES
    assert sum(before != after for before, after in pairwise(ours)) > ENTRIES // 2
    wrong = next((at for at in range(ENTRIES) if not ours[at].startswith(theirs[at])), None)
    assert wrong is None, f"entry {wrong} makes another state: {log.entries[wrong]}"


@pytest.mark.slow
@each_archive("commands")
def test_an_archived_log_leads_to_the_states_of_its_release(archive, tmp_path) -> None:
    unpack(archive, tmp_path)
    then = json.loads((tmp_path / "log.json").read_text())
    entries = [(kind, bytes.fromhex(data)) for kind, data in then["entries"]]
    assert_same_states(Log(bytes.fromhex(then["first"]), entries), then["digests"])


@pytest.mark.external
@pytest.mark.parametrize("level", [RELEASED_LEVEL - 1, RELEASED_LEVEL])
@pytest.mark.seeded
@pytest.mark.parametrize("seed", chosen_seeds(2, new=2))
def test_the_last_releases_state_machine_agrees_with_todays(seed: int, level: int) -> None:
    log = random_log(Random(seed), level)
    assert_same_states(log, digests_by(released(), log))
