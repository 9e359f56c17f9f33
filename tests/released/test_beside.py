"""The command that runs a script with a release and with today's code."""

import os

import pytest

from tests.released.beside import main
from tests.released.programs import LAST_RELEASE, TODAY, released

pytestmark = pytest.mark.external
VERSION = "python -c 'from parti_common.version import VERSION; print(VERSION)'"


@pytest.fixture(autouse=True)
def old(monkeypatch):
    monkeypatch.setenv("PYTHONPATH", os.pathsep.join(TODAY.import_path))
    return released(LAST_RELEASE).version


def test_each_run_has_its_own_programs_and_can_find_the_others(old, capfd):
    assert main(["sh", "-c", f'{VERSION} && parti --version && "$OTHER_BIN"/{VERSION}']) == 0
    versions = [line.split()[-1] for line in capfd.readouterr().out.splitlines()[:-1]]
    assert versions == [old] * 3 + [TODAY.version] * 4 + [old]


def test_only_a_failure_of_todays_code_alone_is_a_regression(old):
    for passing, code in ((TODAY.version, 0), (old, 1), ("neither", 2)):
        assert main(["sh", "-c", f'test "$({VERSION})" = {passing}']) == code
