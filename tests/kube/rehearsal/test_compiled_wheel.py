"""A compiled wheel for the newest Python of releases passes the tests that cibuildwheel runs."""

import shlex
import sys
import tempfile
from pathlib import Path

import pytest

from tests.kube.rehearsal.fork import outside
from tests.programs import conda_python
from tests.support.layout import ROOT
from tools.compile_modules import settings

pytestmark = [pytest.mark.long, pytest.mark.timeout(1_800)]

WHEELS = settings()["cibuildwheel"]
NEWEST = f"3.{max(int(each.removeprefix('cp3').removesuffix('-*')) for each in WHEELS['build'])}"
MACOS_FOLDER_LENGTH = 56  # of its temporary folder, which leaves little for the name of a socket


def test_a_wheel_from_the_source_distribution_passes_the_command_of_cibuildwheel(tmp_path):
    python = conda_python(NEWEST, "wheel-python").get("wheel-python").resolve()
    outside(f"{sys.executable} -m tools.dist --only packages --out {tmp_path}/dist", ROOT)
    # Optimising would take several times as long. mypyc's own level overrides that of CFLAGS.
    (compiler := tmp_path / "cc").write_text('#!/bin/sh\nexec gcc "$@" -O0\n')
    compiler.chmod(0o755)
    outside(
        f"""mkdir source run; tar -xf dist/*.tar.gz -C source --strip-components=1
        {python} -m venv venv; venv/bin/pip wheel --no-deps ./source""",
        tmp_path,
        CC=str(compiler),
        **WHEELS["environment"],
    )
    [wheel] = tmp_path.glob(f"parti-*-cp{NEWEST.replace('.', '')}-*.whl")
    needed = [f"{wheel}[{','.join(WHEELS['test-extras'])}]", *WHEELS["test-requires"]]
    outside(f"venv/bin/pip install {shlex.join(needed)}", tmp_path)
    outside(f"cp -r {shlex.join(WHEELS['test-sources'])} ../run", tmp_path / "source")
    with tempfile.TemporaryDirectory() as short:
        Path(long := f"{short}/".ljust(MACOS_FOLDER_LENGTH, "t")).mkdir(exist_ok=True)
        command = f". ../venv/bin/activate; {WHEELS['test-command']}"
        sys.stdout.write(outside(command, tmp_path / "run", TMPDIR=long))
