"""`make version` and `make owner` change a name where it is parti's, and nowhere else."""

import re
import subprocess

import pytest

from parti_common.version import VERSION
from tests.support.layout import ROOT
from tools import rename
from tools.release import OWNER, semver

CHANGELOG = "# Changelog\n\n## Promises\n\n{}## 7.0.0\n\nReleased once.\n"
OPEN = "## 7.1.0, unreleased\n\nNews.\n\n"


def files_with(text: str) -> dict[str, str]:
    listed = subprocess.check_output(["git", "grep", "-lIF", text], cwd=ROOT, text=True, timeout=60)
    return {path: (ROOT / path).read_text("utf-8") for path in listed.splitlines()}


@pytest.mark.slow
def test_no_file_keeps_the_old_version_and_each_can_get_it_back():
    """A release's number may also be another package's, so only its own files are searched."""
    is_unique, old = ".dev" in VERSION, {VERSION, semver(VERSION)}
    own = ("pyproject.toml", "charts/", "common/", "manifests/", "sdk/typescript/package.json")
    for path, text in (files_with(VERSION) | files_with(semver(VERSION))).items():
        if path != "CHANGELOG.md":
            changed = rename.with_version(path, text, VERSION, "97.0.0.dev1")
            if is_unique or path.startswith(own):
                assert [each for each in old if each in changed] == [], path
            assert rename.with_version(path, changed, "97.0.0.dev1", VERSION) == text, path


@pytest.mark.parametrize(
    ("path", "text"),
    [
        ("tests/released/programs.py", '"7.1.0": "72016c8a"'),
        ("docs/a.md", "Since 7.1.0, or with parti-sidecar:7.1.01 and parti-sidecar:7.1.0.dev0"),
        ("pyproject.toml", '"other>=7.1.0"'),
        ("sdk/typescript/package-lock.json", '"node_modules/a": {\n"version": "7.1.0"'),
        ("examples/a/Cargo.toml", 'version = "7.1.0"'),
        ("examples/a.yaml", "app.kubernetes.io/version: 7.1.0"),
    ],
)
def test_the_same_number_stays_where_it_means_something_else(path, text):
    assert rename.with_version(path, text, "7.1.0", "7.2.0.dev0") == text


def test_the_chart_gets_both_spellings_and_says_whether_it_is_a_prerelease():
    chart = 'version: {}\nappVersion: {}\n  artifacthub.io/prerelease: "{}"\n'
    final, next_one = chart.format("7.1.0", "7.1.0", "false"), ("7.2.0-dev0", "7.2.0.dev0", "true")
    changed = rename.with_version("charts/parti/Chart.yaml", final, "7.1.0", "7.2.0.dev0")
    assert changed == chart.format(*next_one)
    assert rename.with_version("charts/parti/Chart.yaml", changed, "7.2.0.dev0", "7.1.0") == final


@pytest.mark.parametrize(
    ("before", "version", "after"),
    [
        (OPEN, "7.1.0", "## 7.1.0\n\nReleased on DAY.\n\nNews.\n\n"),
        (OPEN, "7.1.0.dev1", OPEN),
        (OPEN, "8.0.0.dev0", "## 8.0.0, unreleased\n\nNews.\n\n"),
        ("", "7.1.0.dev0", "## 7.1.0, unreleased\n\n"),
        ("", "7.0.1", "## 7.0.1\n\nReleased on DAY.\n\n"),
    ],
)
def test_the_changelog_gets_a_section_for_the_version(before, version, after):
    changed = rename.with_version("CHANGELOG.md", CHANGELOG.format(before), "", version)
    assert re.sub(r"\d{4}-\d\d-\d\d", "DAY", changed) == CHANGELOG.format(after)


@pytest.mark.parametrize("version", ["7.0.0", "7.0.0.dev1"])
def test_a_released_version_is_refused_before_any_file_changes(version, tmp_path, monkeypatch):
    files = {"A.md": f"parti-sidecar:{VERSION}", "CHANGELOG.md": CHANGELOG.format(OPEN)}
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    subprocess.run("git init -q && git add .", shell=True, cwd=tmp_path, check=True, timeout=60)
    monkeypatch.setattr(rename, "ROOT", tmp_path)
    with pytest.raises(SystemExit, match=r"7\.0\.0 is released"):
        rename.set_version(version)
    assert {name: (tmp_path / name).read_text() for name in files} == files


@pytest.mark.parametrize("version", ["", "v1.2.3", "1.2", "1.2.3-dev0", "1.02.3", "1.2.3rc1"])
def test_a_version_that_some_index_would_spell_differently_is_refused(version, monkeypatch):
    monkeypatch.delattr(rename, "rewrite")
    with pytest.raises(SystemExit, match=f"not '{version}'"):
        rename.set_version(version)


@pytest.mark.parametrize("owner", ["", "a/b", "ghcr.io", "-a", "a b"])
def test_an_owner_that_github_cannot_have_is_refused(owner, monkeypatch):
    monkeypatch.delattr(rename, "rewrite")
    with pytest.raises(SystemExit, match=f"not '{owner}'"):
        rename.set_owner(owner)


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ("ghcr.io/old/parti-sidecar, `ghcr.io/old`", "ghcr.io/new/parti-sidecar, `ghcr.io/new`"),
        ('"github.com/Old/parti/sdk/go/parti"', '"github.com/New/parti/sdk/go/parti"'),
        ("git+https://github.com/Old/parti.git", "git+https://github.com/New/parti.git"),
        ("ghcr.io/old-friend/a github.com/Old/other parti.dev", None),
        ("Z1github.com/Old/parti/proto/parti/v1;partiv1", None),
    ],
)
def test_the_owner_changes_in_images_modules_and_links(before, after):
    assert rename.with_owner(before, "Old", "New") == (after or before)


@pytest.mark.slow
def test_the_owner_stands_only_where_the_command_finds_it():
    kept = rf"github\.com/{OWNER}/parti/proto/"
    for path, text in files_with(f"/{OWNER}").items():
        changed = re.sub(kept, "", rename.with_owner(text, OWNER, "x"))
        assert not re.search(rf"(ghcr\.io|github\.com)/{OWNER}(/parti|[^\w/-])", changed), path
