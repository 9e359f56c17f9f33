"""Release 0.8 and today's code read each other's values, and its files of shapes still pass."""

import json
import subprocess

import pytest

from tests.released.programs import RELEASE_0_8, ROOT, TODAY, released


@pytest.mark.external
@pytest.mark.timeout(900)
@pytest.mark.parametrize("count", [60, pytest.param(1_250, marks=pytest.mark.long)])
def test_both_releases_read_what_the_other_has_written(count, tmp_path):
    releases = {"0.8": released(RELEASE_0_8), "main": TODAY}
    found = {}
    for action in ("write", "read"):
        for own, other in (("0.8", "main"), ("main", "0.8")):
            words = (action, own, other, str(tmp_path), str(count))
            command = releases[own].with_sdk("tests.parti.entities.spellings.places", *words)
            done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
            assert done.returncode == 0, done.stderr[-5_000:]
            found[action, own] = json.loads(done.stdout)
    assert count * 0.6 < found["write", "0.8"]["classes"] < count  # it cannot start the others
    assert found["read", "main"] == found["read", "0.8"] == found["write", "0.8"]
