"""A small number of the generated series of releases. `series.py` runs more."""

import pytest

from tests.parti.entities.versions.programs import Editor
from tests.parti.entities.versions.series import run


@pytest.mark.slow
async def test_accepted_releases_misread_nothing_and_every_listed_change_is_accepted():
    counts = await run(range(80))
    assert all(counts[change] for change in Editor.LISTED), counts
    assert counts["refused, and misread"], "the comparison can find a misread value"
    assert counts["rows read in a rollback"] > counts["rows refused in a rollback"] > 0
    assert counts["rows converted"] > 100
    assert counts["calls that waited"] > counts["updates with unchanged results"] > 0
    assert counts["accepted results, and misread"], "the comparison can find a lost value"
