"""What a release refuses, its links, and its Go tags. `make rehearsal` runs the whole of it."""

import os
import shutil
import subprocess
import sys
import threading
import urllib.error
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from parti_common.version import VERSION
from tests.support.image_archives import write_image
from tests.support.layout import ROOT
from tools import go_tags, publish, release
from tools.dist import ARCHITECTURES, image_archive
from tools.images import IMAGES
from tools.release import OWNER, REPOSITORY, SEMVER, TAG

BLOB = f"https://{REPOSITORY}/blob/{TAG}"


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ("[a](../../docs/a.md#b)", f"[a]({BLOB}/docs/a.md#b)"),
        ("[`a`](#b)", f"[`a`]({BLOB}/sdk/x/README.md#b)"),
        ("![a](b.svg)", f"![a](https://{REPOSITORY}/raw/{TAG}/sdk/x/b.svg)"),
        ("[a](https://localhost/b)", None),
        ("`kinds[0](x)`\n```go\nNew[T](x)\n```", None),
    ],
)
def test_links_become_absolute_and_code_stays(before, after):
    assert release.with_absolute_links(before, "sdk/x/README.md") == (after or before)


def test_the_notes_are_the_section_of_this_version():
    number = VERSION.partition(".dev")[0]
    headings = [number, f"{number}, unreleased"]
    right, wrong = reversed(headings) if release.IS_DEVELOPMENT else headings
    changelog = "# Changelog\n\n## {}\n\n{}\n\n## 0.0.1\n\nOld.\n"
    notes = release.notes(changelog.format(right, "### New\n\n[a](a.md)"))
    assert notes == f"### New\n\n[a]({BLOB}/a.md)\n"
    for text in (changelog.format(wrong, "News."), changelog.format(right, "")):
        with pytest.raises(SystemExit, match=right):
            release.notes(text)


@pytest.mark.parametrize(
    ("tag", "repository", "complaint"),
    [
        ("v0.0.1", f"{OWNER}/parti", "not v0.0.1"),
        (TAG, "0/parti", "not 0/parti"),
        ("", "0/parti", "not 0/parti"),
    ],
)
def test_another_tag_or_repository_is_refused(tag, repository, complaint, monkeypatch):
    monkeypatch.setattr(sys, "argv", ["release", tag, repository])
    with pytest.raises(SystemExit, match=complaint):
        release.main()


@pytest.mark.parametrize("missing", publish.DESTINATIONS)
def test_no_destination_has_a_default(missing, tmp_path, monkeypatch, capsys):
    given = [f"--{name}=127.0.0.1:1" for name in publish.DESTINATIONS if name != missing]
    monkeypatch.setattr(sys, "argv", ["publish", str(tmp_path), *given])
    with pytest.raises(SystemExit):
        publish.main()
    assert f"required: --{missing}" in capsys.readouterr().err


def test_only_loopback_is_reached_without_tls():
    addresses = ("127.0.0.1:1/a", "localhost/a", "localhost.test/a", "127.0.0.1.test", "a")
    schemes = [publish.url(address).partition(":")[0] for address in addresses]
    assert schemes == ["http", "http", "https", "https", "https"]


def test_a_release_with_a_missing_or_misnamed_file_is_refused(tmp_path):
    (tmp_path / "npm").mkdir()
    for name in (*publish.PLAIN_PACKAGES, publish.CHART, publish.NPM_PACKAGE, "install.yaml"):
        (tmp_path / name).touch()
    for target in IMAGES:
        for architecture in ARCHITECTURES:
            write_image(tmp_path / image_archive(target, architecture), architecture)
    publish.check_files(tmp_path)
    write_image(archive := tmp_path / image_archive("operator", "arm64"), "amd64")
    with pytest.raises(SystemExit, match=f"{archive.name} holds an image for amd64"):
        publish.check_files(tmp_path)
    archive.unlink()
    with pytest.raises(SystemExit, match=f"lacks {archive.name}"):
        publish.check_files(tmp_path)


def test_a_failed_lookup_does_not_count_as_unpublished():
    class Failing(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_error(int(self.path[1:]))

    with HTTPServer(("127.0.0.1", 0), Failing) as server:
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        try:
            assert publish.listing(f"127.0.0.1:{server.server_port}/404") == ""
            with pytest.raises(urllib.error.HTTPError, match="503"):
                publish.listing(f"127.0.0.1:{server.server_port}/503")
        finally:
            server.shutdown()
    assert publish.look_up("sh", "-c", "echo UNKNOWN >&2; false", absent="UNKNOWN") == ""
    with pytest.raises(subprocess.CalledProcessError):
        publish.look_up("sh", "-c", "echo DENIED >&2; false", absent="UNKNOWN")


@pytest.fixture
def git(tmp_path, monkeypatch):
    """Run git in a repository that has the modules' go.mod files, and the remote `../remote`."""
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", os.devnull)
    monkeypatch.setattr(go_tags, "ROOT", clone := tmp_path / "clone")
    for folder in go_tags.FOLDERS:
        (clone / folder).mkdir(parents=True)
        shutil.copy(ROOT / folder / "go.mod", clone / folder)

    def run(arguments):
        command = f"git -c user.name=test -c user.email=test@localhost {arguments}"
        return subprocess.check_output(command, shell=True, cwd=clone, text=True, timeout=60)

    for arguments in ("init", "init --bare ../remote", "add .", "commit -m one"):
        run(arguments)
    return run


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["", "-m annotated"])
def test_the_go_tags_name_real_versions_and_are_never_moved(git, kind):
    with pytest.raises(SystemExit, match="names nothing"):
        go_tags.push("../remote")
    git(f"tag {kind} {TAG} && git push ../remote {TAG}")
    go_tags.push("../remote")
    tags = git("ls-remote ../remote 'sdk/*'")
    assert len(tags.splitlines()) == 3
    go_mod = git(f"-C ../remote show sdk/go-nats/v{SEMVER}:sdk/go-nats/go.mod")
    assert (go_mod.count(f" v{SEMVER}"), "replace" in go_mod) == (2, False)
    assert git("status --short") == ""
    go_tags.push("../remote")

    git("commit --allow-empty -m two")
    with pytest.raises(SystemExit, match="must name"):
        go_tags.push("../remote")
    git(f"tag --force {kind} {TAG} && git push --force ../remote {TAG}")
    with pytest.raises(SystemExit, match="from another commit"):
        go_tags.push("../remote")
    assert git("ls-remote ../remote 'sdk/*'") == tags


@pytest.mark.slow
def test_refused_go_tags_name_a_command_that_gives_the_release_a_branch(git, tmp_path, capsys):
    git(f"remote add origin ../remote && git push origin HEAD:refs/tags/{TAG}")
    git(f"tag -m annotated {TAG}")
    hook = tmp_path / "remote/hooks/update"
    hook.write_text("#!/bin/sh\n{ echo $1; git show-ref; } | grep -q refs/heads/\n")
    hook.chmod(0o755)
    with pytest.raises(subprocess.CalledProcessError):
        go_tags.push("../remote")
    git(capsys.readouterr().err.partition(": git ")[2])
    go_tags.push("../remote")
