"""Today's code serves the programs, the values and the files of shapes of releases 0.8 and 0.9."""

import json
import shutil

import pytest

from tests.parti.entities.spellings.running import run
from tests.parti.entities.spellings.styles import AS_GIVEN, AS_TEXT
from tests.released.programs import RELEASE_0_8, RELEASE_0_9, TODAY, released
from tests.support.seeds import chosen_seeds


@pytest.mark.external
@pytest.mark.timeout(900)
@pytest.mark.parametrize("count", [60, pytest.param(1_250, marks=pytest.mark.long)])
def test_both_releases_read_what_the_other_has_written(count, tmp_path):
    releases = {"0.8": released(RELEASE_0_8), "main": TODAY}
    found = {}
    for action in ("write", "read"):
        for own, other in (("0.8", "main"), ("main", "0.8")):
            found[action, own] = run(releases[own], "places", action, own, other, tmp_path, count)
    assert count * 0.6 < found["write", "0.8"]["classes"] < count  # it cannot start the others
    assert found["read", "main"] == found["read", "0.8"] == found["write", "0.8"]


@pytest.mark.external
@pytest.mark.timeout(1_800)
@pytest.mark.parametrize("count", [13, pytest.param(91, marks=pytest.mark.long)])
@pytest.mark.seeded
def test_rows_are_found_added_and_removed_after_an_upgrade(count, tmp_path):
    """13 seeds have each key, row and field, and 91 each field with each key and row."""
    chosen = chosen_seeds(count, new=count)
    seeds, replayed = (chosen.start, chosen.stop), len(chosen) != count
    folders = [tmp_path / name for name in ("0.8", "0.9", "0.8-then-0.9")]
    filled = []
    for release, folder in zip((RELEASE_0_8, RELEASE_0_9), folders, strict=False):
        folder.mkdir()
        filled += run(released(release), "usage", "fill", *seeds, folder)
    shutil.copytree(folders[0], folders[2])
    run(released(RELEASE_0_9), "usage", "extend", *seeds, folders[2])
    *direct, in_two_steps = run(TODAY, "usage", "verify", *seeds, *folders)
    assert direct == filled
    if not replayed:
        assert all(one["entities"] > count * 2 for one in (*direct, in_two_steps))
        assert in_two_steps["doubles"] > 0


def rightly_served(folder, rounds):
    return {
        (f"PARTI_SEED={file.stem}", way)
        for file in folder.glob("*.json")
        for way, model in json.loads(file.read_text()).items()
        if model and model["right"] == [True] * rounds
    }


@pytest.mark.external
@pytest.mark.timeout(1_800)
@pytest.mark.parametrize("count", [7, pytest.param(77, marks=pytest.mark.long)])
@pytest.mark.seeded
def test_what_0_9_serves_is_served_after_an_upgrade_and_a_rollback(count, tmp_path):
    """7 seeds have each field, and 77 each field with each key."""
    chosen = chosen_seeds(count, new=count)
    seeds, replayed = (chosen.start, chosen.stop), len(chosen) != count
    alone, rolled, new = (tmp_path / name for name in ("0.9", "0.9-main-0.9", "main-0.9"))
    alone.mkdir()
    new.mkdir()
    run(released(RELEASE_0_9), "usage", "repeat", *seeds, alone)
    shutil.copytree(alone, rolled)
    run(TODAY, "usage", "repeat", *seeds, rolled, new)
    run(released(RELEASE_0_9), "usage", "repeat", *seeds, alone, rolled, new)
    expected = rightly_served(alone, 2)
    assert not expected - rightly_served(rolled, 3)
    assert not expected - rightly_served(new, 2)
    assert replayed or len(expected) > count * 2  # 0.9 cannot serve some of the programs


@pytest.mark.external
@pytest.mark.timeout(900)
@pytest.mark.parametrize(
    "releases",
    [
        ("0.8", "main"),
        ("0.9", "main", "0.9"),
        pytest.param(("0.8", "0.9", "main", "0.9"), marks=pytest.mark.long),
    ],
    ids="-".join,
)
def test_programs_find_their_rows_however_they_use_their_keys(releases, tmp_path):
    """Release 0.9 decides what it serves, and today's code also serves the keys of 0.8."""
    known = {"0.8": released(RELEASE_0_8), "0.9": released(RELEASE_0_9), "main": TODAY}
    rolled, alone = tmp_path / "rolled", tmp_path / "alone"
    rolled.mkdir()
    assert run(known[releases[0]], "styles", rolled, 0) == []
    shutil.copytree(rolled, alone)
    for visit, name in enumerate(releases[1:], 1):
        by_0_9 = run(known["0.9"], "styles", alone, visit)
        wrong = run(known[name], "styles", rolled, visit)
        assert {*wrong} <= {*by_0_9}, name
        if releases[0] != "0.8":
            assert by_0_9 == []
        elif visit == 1:
            assert {x.split(": ")[0] for x in by_0_9} >= {*AS_GIVEN}
            assert not [x for x in by_0_9 if x.split(": ")[0] in AS_TEXT and "Row" in x]
            assert name != "main" or not [x for x in wrong if x.split(": ")[0] in AS_GIVEN]
