"""What a package index gets: floors that are true, links that lead somewhere, the protocol."""

from __future__ import annotations

import hashlib
import os
import re
import subprocess
import sys
import tarfile
import tomllib
import zipfile
from email.message import Message
from email.parser import BytesParser
from pathlib import Path

import pytest

from parti_common.version import VERSION
from tests.compiled import MODULES

ROOT = Path(__file__).resolve().parent.parent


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


def test_links_of_the_description_lead_out_of_the_index(built: Path) -> None:
    found = metadata(built)
    text = str(found.get_payload())
    links = re.findall(r"\]\(([^)]+)\)", text)
    assert len(links) > 20
    repository = dict(each.split(", ") for each in found.get_all("Project-URL", []))["Repository"]
    for link in links:
        assert link.startswith("https://"), link
        path = re.sub(rf"^{repository}/(blob|raw)/main/", "", link).partition("#")[0]
        assert (ROOT / path).exists(), link


def test_the_source_distribution_has_the_protocol(built: Path) -> None:
    (archive,) = built.glob("*.tar.gz")
    with tarfile.open(archive) as opened:
        names = {name.partition("/")[2] for name in opened.getnames()}
    protocol = {str(path.relative_to(ROOT)) for path in ROOT.glob("proto/parti/v1/*.proto")}
    assert len(protocol) >= 6
    assert protocol <= names


def test_a_release_has_its_files_and_their_sums(built: Path) -> None:
    sums = dict(line.split()[::-1] for line in (built / "SHA256SUMS").read_text().splitlines())
    chart = f"parti-{VERSION.replace('.dev', '-dev')}.tgz"
    packages = {f"parti-{VERSION}.tar.gz", f"parti-{VERSION}-py3-none-any.whl"}
    assert sums.keys() == {chart, "install.yaml", *packages}
    for name, digest in sums.items():
        assert hashlib.sha256((built / name).read_bytes()).hexdigest() == digest


@pytest.mark.parametrize(
    ("command", "complaint"),
    [
        ("tools.dist --only chart --out {used}", "is not empty"),
        ("tools.dist --only images --out {used}/new", "no-engine is not installed"),
        ("tools.compile_modules {used}", "holds other files"),
        ("hatchling build -t wheel -d {used}", "PARTI_COMPILE must be 1 or 0"),
        ("pytest -p tests.compiled --collect-only tests/parti_wire", "is not compiled"),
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
        source = (ROOT / "sidecar" / f"{module.replace('.', '/')}.py").read_text()
        found = re.search(
            r"^class .*\bStruct\b|^(import|from) (copy|weakref)\b", source, re.MULTILINE
        )
        assert found is None, module


def floor(package: str) -> tuple[int, ...]:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    (found,) = (each for each in project["dependencies"] if re.match(rf"{package}\b(?!-)", each))
    lowest = re.search(r">=([\d.]+)", found)
    assert lowest is not None
    return tuple(map(int, lowest[1].split(".")))


def test_generated_code_takes_the_oldest_packages_that_are_allowed() -> None:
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
