"""Each SDK passes its linters and its own tests."""

import graphlib
import json
import re

import pytest

from tests.programs import program
from tests.sdks.suites import output, run_go, run_typescript
from tests.support.layout import ROOT
from tests.support.sdks import GO, TYPESCRIPT, node_tool, typescript_sdk
from tools.release import SEMVER

pytestmark = pytest.mark.timeout(900)


def test_the_sdks_have_the_version_of_parti_and_depend_on_nothing():
    package = json.loads((TYPESCRIPT / "package.json").read_text())
    assert package["version"] == SEMVER
    assert [name for name in package if "ependencies" in name] == ["devDependencies"]
    assert "require" not in (GO / "go.mod").read_text()


def test_the_files_of_typescript_import_each_other_in_one_direction():
    """Imports of types count too."""
    imports = {
        path.stem: re.findall(r'from "\./([\w-]+)\.js"', path.read_text())
        for path in (TYPESCRIPT / "src").glob("*.ts")
    }
    order = list(graphlib.TopologicalSorter(imports).static_order())  # raises for a cycle
    assert order.index("logs") < order.index("entity") < order.index("caller")


@pytest.mark.external
def test_typescript_is_linted():
    output([node_tool("eslint"), "--max-warnings=0", "."], typescript_sdk())
    output([node_tool("prettier"), "--check", "src", "test"], typescript_sdk())


@pytest.mark.external
def test_typescript_passes_its_tests():
    run_typescript("*")


@pytest.mark.external
def test_go_is_linted():
    assert output(["gofmt", "-l", "sdk/go", "examples/shop", "tests"], ROOT) == ""
    output(["go", "vet", "-trimpath", "./..."], GO, CGO_ENABLED="0")
    output([program("staticcheck"), "./..."], GO, CGO_ENABLED="0", GOFLAGS="-trimpath")


@pytest.mark.external
def test_go_passes_its_tests():
    run_go("Test")
