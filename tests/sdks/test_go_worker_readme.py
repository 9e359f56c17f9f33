"""The steps and examples of sdk/go-worker/README.md work, and so does examples/hello/go."""

import re
import sys

import pytest

import parti
from tests.manual.pages import blocks
from tests.sdks.deployment import WAIT_S, wait_until
from tests.sdks.suites import output
from tests.support.clusters import wait_settled
from tests.support.layout import ROOT
from tests.support.optional import require_external
from tests.support.sdks import go_worker_app

pytestmark = [pytest.mark.process, pytest.mark.external, pytest.mark.timeout(900)]

README = ROOT / "sdk" / "go-worker" / "README.md"
HELLO = ROOT / "examples" / "hello"
GO = {"GOFLAGS": "-trimpath -buildvcs=false -ldflags=-w", "CGO_ENABLED": "0"}


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    require_external("go")
    folder = tmp_path_factory.mktemp("project")
    for code in blocks(README, "go"):
        [name] = re.findall(r"\A// (\S+)\n", code)
        (folder / name).parent.mkdir(exist_ok=True)
        (folder / name).write_text(code)
    [commands] = blocks(README, "sh")
    output(["sh", "-ec", commands], folder, CLONE=str(ROOT), **GO)
    return folder


def deploy(plain, command):
    """Replace the worker, and return the address of its sidecar."""
    plain.deploy(command)
    wait_settled(plain.cluster, timeout_s=WAIT_S)
    return plain.cluster.addresses("m1").app


def test_the_first_worker_has_ten_lines_and_answers(plain, project):
    code = re.sub(
        r"import \(.*?\)|//[^\n]*", "", (project / "main.go").read_text(), flags=re.DOTALL
    )
    assert len([line for line in code.splitlines() if line.strip()]) <= 10
    address = deploy(plain, [project / "bin/app"])
    printed = output([project / "bin/send", "alice"], project, PARTI_ADDRESS=address)
    assert printed == "hello, alice\n"


def test_the_tests_and_examples_pass(project):
    assert output(["gofmt", "-l", "."], project) == ""
    printed = output(["go", "test", "-vet=off", "-v", "./..."], project, **GO)
    defined = re.findall(r"^func ((?:Test|Example)\w+)", README.read_text(), re.MULTILINE)
    assert sorted(re.findall(r"--- PASS: (\w+)", printed)) == sorted(defined)


def test_go_and_python_share_a_set_of_items(plain, project):
    address = deploy(plain, [project / "bin/tenants"])
    log = plain.cluster.files.log("m1", "worker")
    with parti.SyncClient(address) as client:
        wait_until(client.items("tenants").list)
        assert client.items("tenants").list() == [("acme", 5, {"plan": "gold"})]
        client.items("tenants").add("Zürich", data=[1.5])
    wanted = ['polling acme with {"plan":"gold"}', "polling Zürich with [1.5]"]
    wait_until(lambda: all(line in log.read_text() for line in wanted))
    assert [log.read_text().count(line) for line in wanted] == [1, 1]


def test_hello_gives_the_same_replies_in_both_languages(plain):
    twins = [go_worker_app(HELLO / "go"), [sys.executable, HELLO / "app.py"]]
    for worker in twins:
        address = deploy(plain, worker)
        printed = "".join(output([*one, "zoë"], ROOT, PARTI_ADDRESS=address) for one in twins)
        assert re.fullmatch(r"visit 1 of zoë (\(epoch \d+\))\nvisit 2 of zoë \1\n", printed)
