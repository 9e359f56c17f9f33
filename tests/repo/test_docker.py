"""The images as real Docker builds them, and `make kind` on a testbed with containerd 2."""

import os
import re
import shutil
import subprocess
import sys

import pytest

from tests.kube.scenarios.console import commands, difference, section
from tests.kube.testbed import layout, programs
from tests.kube.testbed.commands import run, wait_for
from tests.kube.testbed.testbed import Testbed
from tests.support.docker_engine import docker_engine, unpacked
from tests.support.layout import ROOT
from tools.images import image_name

pytestmark = [pytest.mark.long, pytest.mark.alone, pytest.mark.timeout(2_400)]

# This script does for the testbed what kind does for its own cluster.
KIND = """#!/bin/sh -e
echo "$1 $2" >> {folder}/calls
case "$1 $2" in
  "get clusters") cat {folder}/clusters ;;
  "create cluster") echo "$4" > {folder}/clusters; cp {testbed.kubeconfig} "$6" ;;
  "export kubeconfig") cp {testbed.kubeconfig} "$6" ;;
  "delete cluster") : > {folder}/clusters ;;
  "load docker-image") shift 4; docker save "$@" | {ctr} ;;
  *) exit 2 ;;
esac
"""


@pytest.fixture(scope="module")
def docker(tmp_path_factory):
    folder = tmp_path_factory.mktemp("docker")
    with docker_engine(folder) as engine:
        yield engine
    shutil.rmtree(folder / "data")


@pytest.fixture
def clone(tmp_path):
    """A copy of the checked-in files, without a virtual environment."""
    for name in run(["git", "ls-files", "-z"], folder=ROOT).split("\0"):
        if (ROOT / name).is_file():
            (copy := tmp_path / "clone" / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, copy)
    return tmp_path / "clone"


@pytest.fixture
def testbed(docker, monkeypatch):
    """One node, as kind has by default. It finds containerd, its shim and ctr on the PATH."""
    monkeypatch.setenv("PATH", f"{unpacked() / 'bin'}:{os.environ['PATH']}")
    cluster = Testbed(layout.new_run(f"kind-{os.getpid()}", layout.runs_folder()))
    try:
        cluster.up(1)
        yield cluster
    finally:
        cluster.down()


def type_in(command, folder, environment):
    """Run a shell command, and return what a terminal would show."""
    streams = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    done = subprocess.run(
        command,
        shell=True,
        cwd=folder,
        env=environment,
        text=True,
        timeout=1_200,
        check=False,
        **streams,
    )
    sys.stdout.write(f"$ {command}\n{done.stdout}")
    assert done.returncode == 0, command
    return done.stdout


def follow(page, title, folder, environment):
    """Type the commands of a section into one shell, as far as its exports go."""
    exports = ""
    for pasted in commands(section((folder / page).read_text(), title)):
        assert not difference(pasted, type_in(exports + pasted.command, folder, environment))
        exports += f"{pasted.command}; " * pasted.command.startswith("export ")


def left(testbed):
    """Return the names of parti's and the demo's objects; the testbed's own have `parti-kube`."""
    kinds = "crd,ns,clusterrole,clusterrolebinding,role,rolebinding,lease"
    kinds += ",deploy,sts,pod,svc,pdb,pvc,secret,cm"
    names = testbed.kubectl("get", kinds, "--all-namespaces", "--output=name")
    return re.findall(r".*(?:parti|demo)(?!-kube).*", names)


def test_make_kind_shows_the_demo_twice_and_all_can_be_removed(docker, testbed, clone, tmp_path):
    [node] = testbed.kubectl.items("nodes")
    assert node["status"]["nodeInfo"]["containerRuntimeVersion"].startswith("containerd://2.")
    importing = testbed.exec_command("node1", "ctr", "-n", "k8s.io", "images", "import", "-")
    (tmp_path / "kind").write_text(
        KIND.format(folder=tmp_path, testbed=testbed, ctr=" ".join(importing))
    )
    (tmp_path / "kind").chmod(0o755)
    (tmp_path / "clusters").touch()
    (users := tmp_path / "kubeconfig").write_text("not to be read: [")
    path = f"{tmp_path}:{programs.programs_folder()}:{docker.environment['PATH']}"
    environment = docker.environment | {"PATH": path, "KUBECONFIG": str(users)}

    for _ in range(2):
        shown = type_in("make kind", clone, environment)
        assert re.findall(r"(?m)^   (yes|NO) ", shown) == ["yes"] * 4
        assert 'PARTI_COMPILE="0"' in shown
    assert (tmp_path / "calls").read_text().count("create cluster") == 1
    assert not (clone / ".venv").exists()
    follow("README.md", "On Kubernetes", clone, environment)
    [demo] = testbed.kubectl.within("default").items("particlusters")
    assert "evict" not in str(demo["status"]["warnings"])

    on_testbed = environment | {"KUBECONFIG": str(testbed.kubeconfig)}
    follow("docs/run/kubernetes.md", "Uninstall", clone, on_testbed)
    wait_for(lambda: not left(testbed), 120, "all to be deleted", seen=lambda: str(left(testbed)))

    type_in("make kind-down", clone, environment)
    assert (tmp_path / "clusters").read_text() == ""
    assert not (clone / "build/kind").exists()
    assert not docker.run("images", "--quiet", image_name("sidecar"))
    assert users.read_text() == "not to be read: ["


def test_only_a_change_of_the_sidecars_sources_compiles_again(docker, clone):
    def build_after_changing(*names):
        for name in names:
            with (clone / name).open("a") as file:
                file.write("CHANGED = True\n")
        return type_in("make images TAG=compiled", clone, docker.environment)

    def python_in(target, program):
        options = ["--rm", "--network=none", "--read-only", "--entrypoint=python"]
        return docker.run(
            "run", *options, image_name(target, tag="compiled"), "-c", program
        ).strip()

    # One module stands for all of them, which would take seven minutes.
    table = '[tool.parti.compiled]\nparti_kv = ["parti_kv.ordered_keys"]\n\n'
    settings = (clone / "pyproject.toml").read_text()
    (clone / "pyproject.toml").write_text(
        re.sub(r"(?s)\[tool.parti.compiled\].*?\n\n", table, settings)
    )

    assert "compiled 1 of 1 libraries" in build_after_changing()
    compiled = "import parti_kv.ordered_keys as m; print(m.__file__)"
    assert python_in("sidecar", compiled).endswith(".so")
    sidecar = docker.run("images", "--quiet", image_name("sidecar", tag="compiled"))

    changed = build_after_changing("README.md", "operator/parti_operator/names.py")
    assert "libraries" not in changed
    assert docker.run("images", "--quiet", image_name("sidecar", tag="compiled")) == sidecar
    cached = "import os, parti_operator.names as m; "
    cached += "print(m.CHANGED, os.path.exists(m.__spec__.cached))"
    assert python_in("operator", cached) == "True True"

    assert "compiled 1 of 1 libraries" in build_after_changing("sidecar/parti_kv/store.py")
