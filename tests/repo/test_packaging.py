"""The published packages: correct minimum versions, working links, and the protocol files."""

import hashlib
import os
import re
import subprocess
import sys
import sysconfig
import tarfile
import tomllib
import zipfile
from email.message import Message
from email.parser import BytesParser
from pathlib import Path

import pytest

from parti_common.version import VERSION
from tests.compiled import MODULES
from tests.manual.pages import DOCS, blocks
from tests.manual.terminal import type_in
from tests.support.layout import source_path
from tools import dist
from tools.images import DEFAULT_REGISTRY

ROOT = Path(__file__).resolve().parents[2]
PINNED = f"python@sha256:{'0' * 64}"


@pytest.fixture(scope="module")
def built(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("dist")
    build = [sys.executable, "-m", "tools.dist", "--only", "packages", "chart", f"--out={folder}"]
    subprocess.run(build, cwd=ROOT, check=True, capture_output=True, timeout=100)
    return folder


def metadata(built: Path) -> Message:
    (wheel,) = built.glob("*.whl")
    with zipfile.ZipFile(wheel) as opened:
        (name,) = (each for each in opened.namelist() if each.endswith("/METADATA"))
        return BytesParser().parsebytes(opened.read(name))


@pytest.mark.slow
def test_the_package_description_is_the_readme_with_absolute_links(built: Path) -> None:
    description = str(metadata(built).get_payload())
    assert description.startswith("# parti\n")
    assert set(re.findall(r"\]\((.{8})", description)) == {"https://"}


@pytest.mark.slow
def test_the_source_distribution_and_the_wheel_have_the_protocol(built: Path) -> None:
    (archive,) = built.glob("*.tar.gz")
    with tarfile.open(archive) as opened:
        names = {name.partition("/")[2] for name in opened.getnames()}
    protocol = {str(path.relative_to(ROOT)) for path in ROOT.glob("proto/parti/v1/*.proto")}
    assert len(protocol) >= 6
    assert protocol <= names
    with zipfile.ZipFile(next(built.glob("*.whl"))) as wheel:
        carried = {name.replace("parti_proto/include/", "proto/") for name in wheel.namelist()}
    assert protocol <= carried


@pytest.mark.slow
def test_a_release_has_its_files_and_their_sums(built: Path) -> None:
    sums = dict(line.split()[::-1] for line in (built / "SHA256SUMS").read_text().splitlines())
    chart = f"parti-{VERSION.replace('.dev', '-dev')}.tgz"
    packages = {f"parti-{VERSION}.tar.gz", f"parti-{VERSION}-py3-none-any.whl"}
    assert sums.keys() == {chart, "install.yaml", *packages}
    for name, digest in sums.items():
        assert hashlib.sha256((built / name).read_bytes()).hexdigest() == digest


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_the_first_page_installs_working_programs(built: Path, tmp_path: Path) -> None:
    """Without a network: pip finds the dependencies among the packages of this environment."""
    (archive,) = built.glob("*.tar.gz")
    type_in(tmp_path, f"mkdir clone packages && tar -xf '{archive}' -C clone --strip-components=1")
    for path in Path(sysconfig.get_path("purelib")).iterdir():
        if not re.match(r"(parti|pip|setuptools)\b", path.name):
            (tmp_path / "packages" / path.name).symlink_to(path)
    offline = f"export PIP_NO_INDEX=1 PIP_NO_BUILD_ISOLATION=0 PYTHONPATH='{tmp_path}/packages'"
    [steps] = blocks(DOCS / "start/getting-started.md", "sh")
    # Without a pip of the new environment, the steps must not change the one that runs the tests.
    guard = 'pip() { test "$VIRTUAL_ENV" -ef .venv && command pip "$@"; }'
    printed = type_in(tmp_path / "clone", f"set -e; exec 2>&1; {offline}; {guard}\n{steps}")
    assert "does not provide the extra" not in printed
    for name in ("parti", "parti-sidecar"):
        assert VERSION in type_in(tmp_path, f"{offline}; clone/.venv/bin/{name} --version")
    check = "clone/.venv/bin/parti check-worker --only results -- clone/.venv/bin/python"
    assert "3 passed" in type_in(tmp_path, f"{offline}; {check} clone/examples/hello/app.py")


@pytest.fixture
def calls(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A log of the calls to Docker, which a stand-in replaces."""
    script = f'echo docker "$@" >> "{tmp_path}/calls"; [ "$2" != inspect ] || echo "$FOUND"'
    (tmp_path / "docker").write_text(f"#!/bin/sh\n{script}\n")
    (tmp_path / "docker").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    monkeypatch.setenv("ENGINE", str(tmp_path / "docker"))
    monkeypatch.setenv("FOUND", PINNED)
    monkeypatch.delenv("BASE", raising=False)
    monkeypatch.delenv("COMPILE", raising=False)
    return tmp_path / "calls"


@pytest.mark.parametrize(("base", "pulls"), [("", 1), ("localhost/python:3", 0), (PINNED, 0)])
def test_all_images_are_built_on_one_recorded_digest(
    base: str, pulls: int, calls: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("BASE", base)
    dist.images(tmp_path)
    log = calls.read_text()
    assert log.count("docker pull ") == pulls
    assert log.count("docker build ") == log.count(f"--build-arg=BASE={PINNED} ") == 4
    assert log.count("--build-arg=COMPILE=profile ") == 4
    assert log.count(f"image.base.name={PINNED} ") == len(dist.IMAGES)
    assert (tmp_path / f"base-image-{dist.ARCHITECTURE}.txt").read_text() == f"{PINNED}\n"


def test_a_base_without_a_digest_is_refused(calls: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("FOUND", "python@")
    with pytest.raises(SystemExit, match="knows no digest"):
        dist.images(calls.parent)
    assert "docker build" not in calls.read_text()


@pytest.mark.parametrize("registry", ["", "127.0.0.1:5000/shop/"])
def test_make_images_pushes_only_to_a_given_registry(calls: Path, registry: str) -> None:
    flags = type_in(ROOT, f"make -s images REGISTRY={registry} TAG=7 PLATFORM=linux/amd64")
    name = f"{registry.rstrip('/') or DEFAULT_REGISTRY}/parti-sidecar"
    assert f"--set sidecarImage.repository={name} --set-string sidecarImage.tag=7" in flags
    lines = calls.read_text().splitlines()
    assert f"docker build --platform=linux/amd64 --target sidecar --tag {name}:7 ." in lines
    assert [line.split()[1] for line in lines] == ["build"] * 3 + ["push"] * (3 if registry else 0)


def test_make_images_needs_no_tomllib(calls: Path, tmp_path: Path) -> None:
    """The python3 of macOS and of Ubuntu 22.04 has none."""
    (tmp_path / "tomllib.py").write_text("raise ImportError")
    assert f"image.tag={VERSION} " in type_in(ROOT, f"PYTHONPATH={tmp_path} make -s images")


def test_make_images_refuses_a_registry_with_a_scheme_before_it_builds(calls: Path) -> None:
    printed = type_in(ROOT, "make -s images REGISTRY=https://127.0.0.1:5000 2>&1 || true")
    assert ("without a scheme" in printed, calls.exists()) == (True, False)


@pytest.mark.parametrize("works", [True, False])
def test_make_does_not_create_a_working_environment_again(tmp_path: Path, *, works: bool) -> None:
    for folder in (".venv/bin", "requirements"):
        (tmp_path / folder).mkdir(parents=True)
    for name in ("requirements/dev.txt", "pyproject.toml"):
        (tmp_path / name).touch()
    python = f'[ "$3" != --version ] || exit {int(not works)}'
    scripts = {"other": 'echo "$@" >> calls', ".venv/bin/python": python, ".venv/bin/uv": ""}
    for name, script in scripts.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    command = ["make", "-f", ROOT / "Makefile", "setup", "PYTHON=./other"]
    subprocess.run(command, cwd=tmp_path, capture_output=True, timeout=100, check=True)
    assert ("-m venv" in (tmp_path / "calls").read_text()) != works


@pytest.mark.parametrize(("step", "remedy"), [("build", "BASE"), ("push", "logged in")])
def test_a_failed_step_of_make_images_is_named_with_its_remedy(
    tmp_path: Path, step: str, remedy: str
) -> None:
    (engine := tmp_path / "engine").write_text(f'[ "$1" != {step} ]\n')
    command = [sys.executable, "tools/images.py", "--registry=127.0.0.1:1/shop"]
    given = os.environ | {"ENGINE": f"sh {engine}"}
    done = subprocess.run(
        command, cwd=ROOT, env=given, capture_output=True, text=True, timeout=100, check=False
    )
    assert (done.returncode, done.stdout) == (1, "")
    assert f"cannot {step} 127.0.0.1:1/shop/parti-sidecar:{VERSION}" in done.stderr
    assert remedy in done.stderr


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "complaint"),
    [
        ("tools.dist --only chart --out {used}", "is not empty"),
        ("tools.dist --only images --out {used}/new", "no-engine is not installed"),
        ("tools.compile_modules {used}", "holds other files"),
        ("hatchling build -t wheel -d {used}", "PARTI_COMPILE must be 1, 0 or profile"),
        ("pytest -p tests.compiled --collect-only tests/parti_common/streams", "is not compiled"),
    ],
)
def test_a_build_that_would_mislead_is_refused(
    tmp_path: Path, command: str, complaint: str
) -> None:
    (tmp_path / "mine").touch()
    words = [sys.executable, "-m", *(word.format(used=tmp_path) for word in command.split())]
    given = os.environ | {"ENGINE": "no-engine", "PARTI_COMPILE": "maybe", "PYTHONPATH": ""}
    done = subprocess.run(words, cwd=ROOT, env=given, capture_output=True, timeout=100, check=False)
    assert done.returncode
    assert complaint in done.stderr.decode()


def test_compiled_modules_avoid_what_mypyc_builds_but_cannot_run() -> None:
    for module in MODULES:
        source = (ROOT / source_path(f"{module.replace('.', '/')}.py")).read_text()
        found = re.search(
            r"^class .*\b(Struct|frozen)\b|^(import|from) (copy|weakref)\b", source, re.MULTILINE
        )
        assert found is None, module


def floor(package: str) -> tuple[int, ...]:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    (found,) = (each for each in project["dependencies"] if re.match(rf"{package}\b(?!-)", each))
    lowest = re.search(r">=([\d.]+)", found)
    assert lowest is not None
    return tuple(map(int, lowest[1].split(".")))


def test_generated_code_accepts_the_oldest_allowed_packages() -> None:
    modules = list(ROOT.glob("proto/parti_proto/*_pb2*.py"))
    assert len(modules) >= 12
    for path in modules:
        text = path.read_text()
        if path.stem.endswith("_grpc"):
            made = re.search(r"GRPC_GENERATED_VERSION = '([\d.]+)'", text)
            assert made is not None
            needed, allowed = tuple(map(int, made[1].split("."))), floor("grpcio")
        else:
            numbers = re.search(r"Domain\.PUBLIC,\s*(\d+),\s*(\d+),\s*(\d+)", text)
            assert numbers is not None
            needed, allowed = tuple(map(int, numbers.groups())), floor("protobuf")
        assert needed <= allowed, path.name
