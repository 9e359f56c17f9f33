"""The Go module for workers is linted, passes its tests, and has current generated code."""

import re
import sys

import pytest

from tests.programs import program
from tests.sdks.suites import output
from tests.support.layout import ROOT
from tests.support.optional import require_external
from tests.support.sdks import GO_NATS, GO_WORKER
from tools import generate_go_protos
from tools.release import SEMVER
from tools.sdk_packages import GO_MODULE, GO_NATS_MODULE, GO_WORKER_MODULE

pytestmark = [pytest.mark.external, pytest.mark.timeout(900)]


@pytest.fixture(autouse=True)
def _go():
    require_external("go")


@pytest.mark.parametrize("module", [GO_WORKER, GO_NATS], ids=["worker", "nats"])
def test_the_module_and_its_examples_are_linted(module):
    assert output(["gofmt", "-l", module, "examples/hello", "examples/orders"], ROOT) == ""
    output(["go", "vet", "-trimpath", "./..."], module, CGO_ENABLED="0")


@pytest.mark.long  # it analyses all of grpc-go first
@pytest.mark.alone
@pytest.mark.parametrize("module", [GO_WORKER, GO_NATS], ids=["worker", "nats"])
def test_the_module_passes_staticcheck(module):
    output([program("staticcheck"), "./..."], module, CGO_ENABLED="0", GOFLAGS="-trimpath")


def test_the_module_passes_its_tests_under_the_race_detector():
    command = ["go", "test", "-race", "-trimpath", "-vet=off", "-count=1", "-v", "./..."]
    assert "--- PASS: ExampleWorker" in output(command, GO_WORKER, CGO_ENABLED="1")


def code_in(folder):
    """Return the words of each file without its comments, which have the version of protoc."""
    texts = {path.name: path.read_text() for path in folder.iterdir()}
    return {name: re.sub(r"(^|\s)//.*", "", text).split() for name, text in texts.items()}


def test_the_generated_code_is_current(tmp_path):
    generate_go_protos.generate(tmp_path)
    is_current = code_in(tmp_path) == code_in(generate_go_protos.TARGET)
    assert is_current, "run: python tools/generate_go_protos.py"


def test_the_built_modules_need_each_other_in_their_own_version(tmp_path):
    output([sys.executable, "-m", "tools.dist", "--only", "go", f"--out={tmp_path}/dist"], ROOT)
    (tmp_path / "go.mod").write_text("module app\ngo 1.27.0\n")
    for module in (GO_WORKER, GO_NATS):
        output(["go", "mod", "download"], module)
    downloaded = output(["go", "env", "GOMODCACHE"], ROOT).strip() + "/cache/download"
    variables = {"GOPROXY": f"file://{tmp_path}/dist/go,file://{downloaded}", "GOSUMDB": "off"}
    variables |= {"GOMODCACHE": str(tmp_path / ".go"), "GOFLAGS": "-modcacherw"}
    output(["go", "get", f"{GO_WORKER_MODULE}/worker@v{SEMVER}"], tmp_path, **variables)
    assert f"{GO_MODULE} v{SEMVER}" in (tmp_path / "go.mod").read_text()
    assert "nats" not in (tmp_path / "go.sum").read_text()
    (tmp_path / "go.mod").write_text("module app\ngo 1.27.0\n")
    output(["go", "get", f"{GO_NATS_MODULE}/consumer@v{SEMVER}"], tmp_path, **variables)
    assert f"{GO_WORKER_MODULE} v{SEMVER}" in (tmp_path / "go.mod").read_text()
