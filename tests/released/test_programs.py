"""Released programs run their own modules, or the test that wants them says why not."""

import subprocess
from pathlib import Path

import pytest

import parti
from parti_cli.dev.launching import import_path_environment
from tests.released.programs import (
    LAST_VERSION,
    RELEASES,
    REQUIRED,
    TODAY,
    missing_history,
    released,
)


@pytest.mark.external
def test_a_released_program_runs_its_own_modules() -> None:
    old = released()
    environment = import_path_environment()  # as local clusters give it to their sidecars
    command = [*old.sidecar, "--version"]
    said = subprocess.run(command, env=environment, capture_output=True, text=True, check=True)
    assert old.version.removesuffix(".dev0") == LAST_VERSION
    assert old.version in said.stdout


@pytest.mark.external
def test_an_application_imports_the_sdk_that_it_is_given() -> None:
    old = released()
    today = Path(parti.__file__).parents[1]  # the checkout, or its compiled copy
    for programs, home in ((old, Path(old.python).parents[1]), (TODAY, today)):
        command = programs.with_sdk("inspect", "parti", "--details")
        said = subprocess.run(command, capture_output=True, text=True, check=True).stdout
        assert f"Origin: {home}/" in said


@pytest.mark.external
def test_no_test_can_install_an_older_release() -> None:
    released()  # skips without the history
    with pytest.raises(AssertionError, match="use an archive"):
        released([*RELEASES.values()][-3])


@pytest.mark.external
def test_a_missing_history_skips_or_fails_as_configured(monkeypatch: pytest.MonkeyPatch) -> None:
    unknown = "0" * 40
    assert "no commit 0000000" in missing_history(unknown)
    monkeypatch.delenv(REQUIRED, raising=False)
    with pytest.raises(pytest.skip.Exception, match="no commit 0000000"):
        released(unknown)
    monkeypatch.setenv(REQUIRED, "1")
    with pytest.raises(pytest.fail.Exception, match=f"{REQUIRED}=1, and"):
        released(unknown)
