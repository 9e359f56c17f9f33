"""Today's code reads the values, shapes and keys that 0.8 to 0.10 saved for generated programs.

An archive has the programs' sources in `programs.json`, so the generators may change, and the
release's own results in `said.json`. `test_generics.py` has databases on both stores.
"""

import json

import pytest

from tests.parti.entities.spellings.styles import AS_GIVEN
from tests.released.applications import run
from tests.released.archives import STORED, unpack
from tests.released.programs import TODAY

pytestmark = [pytest.mark.process, pytest.mark.timeout(900)]


def run_on_archive(name, folder, module, *words):
    """Return the release's results, and the JSON that a module of the spellings prints today."""
    unpack(STORED / f"{name}.tar.xz", folder)
    found = run(TODAY, f"tests.parti.entities.spellings.{module}", *words, folder)
    return json.loads((folder / "said.json").read_text()), json.loads(found)


def test_every_value_that_0_8_has_written_is_read(tmp_path):
    written, read = run_on_archive("values-0.8.0", tmp_path, "places")
    assert read == written
    assert read["classes"] > 150


def test_programs_find_the_rows_of_0_8_wherever_0_9_did_and_with_keys_as_given(tmp_path):
    """The archive lists the programs that release 0.9 served wrongly with these rows."""
    by_0_9, wrong = run_on_archive("visits-0.8.0", tmp_path, "styles")
    assert {*wrong} <= {*by_0_9}
    assert [x for x in by_0_9 if x.split(": ")[0] in AS_GIVEN]
    assert not [x for x in wrong if x.split(": ")[0] in AS_GIVEN]


def test_programs_find_the_rows_of_0_9_however_they_use_their_keys(tmp_path):
    _, wrong = run_on_archive("visits-0.9.0", tmp_path, "styles")
    assert wrong == []


def test_validators_outcomes_and_saved_states_are_those_of_0_9(tmp_path):
    before, found = run_on_archive("refusals-0.9.0", tmp_path, "refusals", "refuse")
    assert found == before
    own = [one for case, one in found.items() if case.endswith(("Overdrawn", "RuntimeError"))]
    assert {error for error, _ in own} == {"Overdrawn", "RuntimeError"}
    assert all("cents=5" in saved and "cents=-" not in saved for _, saved in own)


def test_refused_values_that_0_10_has_saved_load_and_block_no_turn(tmp_path):
    before, after = run_on_archive("banks-0.10.0", tmp_path, "refusals", "reopen")
    assert after == {case: ["None", saved] for case, (_, saved) in before.items()}
    for place in ("field", "entry"):
        assert any(place in case and "cents=-1" in saved for case, (_, saved) in before.items())
