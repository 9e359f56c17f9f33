"""Today's code reads the values, shapes and keys that releases 0.8 and 0.9 saved.

`tests/released/test_generics.py` has whole databases on both stores.
"""

import pytest

from tests.parti.entities.spellings.running import run_on_archive
from tests.parti.entities.spellings.styles import AS_GIVEN

pytestmark = [pytest.mark.process, pytest.mark.timeout(900)]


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
