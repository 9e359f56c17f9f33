"""The steps and examples of sdk/go/README.md work in a project that has another dependency."""

import re
import signal
import socket
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from tests.manual.pages import blocks
from tests.sdks.deployment import WAIT_S, wait_until
from tests.sdks.suites import output
from tests.support.clusters import wait_settled
from tests.support.layout import ROOT
from tests.support.optional import require_external
from tools.release import SEMVER
from tools.sdk_packages import GO_MODULE

pytestmark = [pytest.mark.process, pytest.mark.external, pytest.mark.timeout(900)]

README = ROOT / "sdk" / "go" / "README.md"
OTHER = "example.test/other"


def go_variables(proxy, cache):
    """Return an environment in which Go finds only the modules of a folder."""
    flags = {"GOFLAGS": "-modcacherw -trimpath", "CGO_ENABLED": "0", "GOSUMDB": "off"}
    return {"GOPROXY": f"file://{proxy}", "GOMODCACHE": str(cache), **flags}


@pytest.fixture(scope="module")
def variables(tmp_path_factory):
    """The environment of a user whose module proxy has one module, and not parti's."""
    require_external("go")
    folder = tmp_path_factory.mktemp("go")
    versions = folder / "proxy" / OTHER / "@v"
    versions.mkdir(parents=True)
    (versions / "list").write_text("v1.0.0\n")
    (versions / "v1.0.0.info").write_text('{"Version": "v1.0.0"}')
    (versions / "v1.0.0.mod").write_text(f"module {OTHER}\n")
    with zipfile.ZipFile(versions / "v1.0.0.zip", "w") as archive:
        archive.writestr(f"{OTHER}@v1.0.0/other.go", "package other\n")
    return go_variables(folder / "proxy", folder / "cache")


@pytest.fixture(scope="module")
def project(tmp_path_factory, variables):
    folder = tmp_path_factory.mktemp("project")
    (folder / "other.go").write_text(f'package main\n\nimport _ "{OTHER}"\n')
    for code in blocks(README, "go"):
        [name] = re.findall(r"\A// (\S+)\n", code)
        (folder / name).parent.mkdir(exist_ok=True)
        (folder / name).write_text(code)
    [commands] = blocks(README, "sh")
    output(["sh", "-ec", commands], folder, CLONE=str(ROOT), **variables)
    return folder


def test_the_first_entity_sells_once_for_its_id(hosted, project):
    hosted.deploy([project / "app"], serves="Article.stock")
    for _ in range(2):
        assert output([project / "app", "ask"], project, PARTI_URL=hosted.url) == "8 <nil>\n"


def test_the_server_ends_without_an_error_on_sigterm(project):
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]

    def is_listening():
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    with subprocess.Popen([project / "app"], env={"PORT": str(port)}) as server:
        wait_until(is_listening)
        server.send_signal(signal.SIGTERM)
        assert server.wait(WAIT_S) == 0


def test_the_tests_and_examples_pass(project, variables):
    assert output(["gofmt", "-l", "."], project) == ""
    printed = output(["go", "test", "-vet=off", "-v", "."], project, **variables)
    defined = re.findall(r"^func ((?:Test|Example)\w+)", README.read_text(), re.MULTILINE)
    assert sorted(re.findall(r"--- PASS: (\w+)", printed)) == sorted(defined)


def test_the_tour_of_the_client_runs(plain, project, variables):
    plain.deploy([sys.executable, Path(__file__).with_name("echo.py")])
    wait_settled(plain.cluster, timeout_s=WAIT_S)
    printed = output(["go", "run", "./tour"], project, PARTI_URL=plain.url, **variables)
    store = ["true blue", "settings/colour blue <nil>"]
    assert printed.splitlines() == [*store, "true <nil>", "pod-1 <nil>", "hello", "again <nil>"]


def test_the_built_module_can_be_served_by_a_module_proxy(tmp_path):
    require_external("go")
    output([sys.executable, "-m", "tools.dist", "--only", "go", f"--out={tmp_path}/dist"], ROOT)
    (tmp_path / "go.mod").write_text("module app\ngo 1.27.0\n")
    commands = f"go get {GO_MODULE}@v{SEMVER}; go build {GO_MODULE}/parti"
    output(
        ["sh", "-ec", commands], tmp_path, **go_variables(tmp_path / "dist/go", tmp_path / ".go")
    )
