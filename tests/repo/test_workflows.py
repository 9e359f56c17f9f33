"""The workflows pass actionlint, and call only targets that the Makefile has."""

import subprocess

import pytest
import yaml

from tests.programs import missing_packages, program
from tests.repo.tidy_rules import unknown_targets
from tests.support.layout import ROOT

WORKFLOWS = sorted((ROOT / ".github" / "workflows").glob("*.yml"))


@pytest.mark.external
def test_actionlint_accepts_the_workflows():
    command = [program("actionlint"), *WORKFLOWS]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def test_a_release_that_is_started_by_hand_runs_exactly_the_jobs_that_cannot_write():
    workflow = yaml.safe_load((ROOT / ".github/workflows/release.yml").read_text())
    assert set(workflow[True]) == {"push", "workflow_dispatch"}  # YAML reads `on` as true
    for name, job in workflow["jobs"].items():
        can_write = "write" in str(job.get("permissions", workflow["permissions"]))
        condition = job.get("if", "").partition(" && ")[0]
        assert condition == ("github.event_name == 'push'" if can_write else ""), name


def test_the_workflows_are_told_the_packages_of_missing_programs_only(tmp_path, monkeypatch):
    (tmp_path / "socat").touch(mode=0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    assert {"spin", "lua5.1", "docker-registry", "maven"} <= set(missing_packages())
    assert "socat" not in missing_packages()


@pytest.mark.parametrize("workflow", WORKFLOWS, ids=lambda path: path.name)
def test_a_workflow_makes_only_existing_targets(workflow):
    makefile = (ROOT / "Makefile").read_text()
    assert unknown_targets(f"```\n{workflow.read_text()}```", makefile) == []
