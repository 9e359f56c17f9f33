"""Every name and signature of a released Go SDK still exists.

The release's surface is printed from its commit by the same Go as today's, so nothing is recorded.
"""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from tests.released.programs import RELEASES, REQUIRED, missing_history, released_tree
from tests.sdks.suites import output
from tests.support.layout import ROOT
from tests.support.optional import cannot
from tests.support.sdks import go_app

pytestmark = [pytest.mark.external, pytest.mark.timeout(900)]

BEFORE_GO = {"0.1.0", "0.2.0"}
PACKAGE = "sdk/go/parti"


def surface(package):
    command = [*go_app(Path(__file__).with_name("go_api")), package]
    variables = {"GOROOT": output(["go", "env", "GOROOT"], ROOT).strip(), "GOFLAGS": "-trimpath"}
    return set(output(command, ROOT, CGO_ENABLED="0", **variables).splitlines())


@pytest.fixture(scope="module")
def today():
    return surface(ROOT / PACKAGE)


@pytest.mark.parametrize("version", sorted(RELEASES.keys() - BEFORE_GO))
def test_every_released_name_and_signature_still_exists(version, today):
    if reason := missing_history(RELEASES[version]):
        cannot(reason, demanded_by=REQUIRED)
    with released_tree(RELEASES[version]) as tree:
        released = surface(tree / PACKAGE)
    assert len(released) > 150
    assert sorted(released - today) == []


def test_a_changed_signature_is_noticed(tmp_path, today):
    server = shutil.copytree(ROOT / PACKAGE, tmp_path / "parti") / "server.go"
    server.write_text(server.read_text().replace("func Serve(", "func Serve(port int, "))
    assert today - surface(server.parent) == {"func Serve([]parti.AnyKind...) (error)"}
