"""The profile-guided build, on a library that is small enough to compile in seconds."""

import os
import shutil
import subprocess
import sys
import sysconfig

import pytest

from tests.support.layout import ROOT
from tools import compile_modules

SOURCE = """
def total(count: int) -> int:
    return sum([number for number in range(count) if number % 7])
"""
USE = "import tiny.sums as m; assert m.__file__.endswith('.so') and m.total(8) == 21"
LIBRARIES = {"tiny": ["tiny.sums"]}


@pytest.fixture
def folder(tmp_path):
    if not shutil.which("gcc"):
        pytest.skip("gcc is not installed")
    (tmp_path / "tiny").mkdir()
    (tmp_path / "tiny" / "__init__.py").touch()
    (tmp_path / "tiny" / "sums.py").write_text(SOURCE)
    return tmp_path


@pytest.mark.external
@pytest.mark.timeout(300)
def test_a_library_is_built_for_its_profile_with_the_interpreters_flags(folder, monkeypatch):
    (compiler := folder / "cc").write_text(f'#!/bin/sh\necho "$@" >> {folder}/calls\ngcc "$@"\n')
    compiler.chmod(0o755)
    monkeypatch.setenv("CC", str(compiler))
    monkeypatch.delenv("CFLAGS", raising=False)
    compile_modules.build_with_profile(folder, LIBRARIES, [sys.executable, "-c", USE])
    calls = map(str.split, (folder / "calls").read_text().splitlines())
    first, last = (x for x in calls if "-c" in x and any("__native" in word for word in x))
    assert "-fprofile-generate" in first
    # With -Werror, a function that the profile lacks fails the build.
    assert {"-fprofile-use", "-Werror", *sysconfig.get_config_var("CFLAGS").split()} <= set(last)

    [profile] = folder.glob("**/*.gcda")
    profile.unlink()
    subprocess.run([sys.executable, "-c", USE], cwd=folder, check=True, timeout=60)
    assert not profile.exists(), "the library is still instrumented"


@pytest.mark.external
@pytest.mark.timeout(300)
@pytest.mark.parametrize(
    ("ending", "complaint"),
    [("import os; os._exit(0)", "no profile of tiny"), ("exit(3)", "failed: .* status 3")],
)
def test_a_training_that_fails_or_leaves_no_profile_fails_the_build(folder, ending, complaint):
    (work := folder / compile_modules.WORK / "tiny").mkdir(parents=True)
    (work / "of_an_earlier_build.gcda").touch()
    training = [sys.executable, "-c", f"{USE}; {ending}"]
    with pytest.raises(SystemExit, match=complaint):
        compile_modules.build_with_profile(folder, LIBRARIES, training)


@pytest.mark.parametrize("compiler", ["false", "no-such-compiler"])
def test_a_compiler_that_refuses_the_flags_is_named(tmp_path, monkeypatch, compiler):
    monkeypatch.setenv("CC", compiler)
    with pytest.raises(SystemExit, match=f"needs GCC .* '{compiler}'"):
        compile_modules.build_with_profile(tmp_path, LIBRARIES, [])


@pytest.mark.process
@pytest.mark.timeout(300)
def test_the_sidecars_workers_and_gateways_of_the_training_exit_in_order(tmp_path):
    """A library writes its profile at the same point at which `atexit` calls a function."""
    note = f"print(*sys.orig_argv[1:4], file=open({str(tmp_path / 'exits')!r}, 'a'), flush=True)"
    (tmp_path / "sitecustomize.py").write_text(
        f"import atexit, sys\natexit.register(lambda: {note})"
    )
    path = os.pathsep.join([str(tmp_path), *filter(None, sys.path)])
    command = [*compile_modules.TRAINING, "--calls=5"]
    subprocess.run(command, cwd=ROOT, env=os.environ | {"PYTHONPATH": path}, check=True)
    exits = (tmp_path / "exits").read_text()
    names = ("parti_sidecar.main", "--role=worker", "--role=entities", "parti_sidecar.gateway_main")
    # `DevCluster.remove` kills the worker of the member that joins only for the moves.
    assert [exits.count(name) for name in names] == [11, 6, 3, 3], exits
