"""On each runtime, a TypeScript release declares the fields that its helper functions name."""

import json
import os
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.programs import program
from tests.sdks.deployment import WAIT_S
from tests.support.sdks import typescript_sdk

pytestmark = [pytest.mark.process, pytest.mark.external, pytest.mark.timeout(900)]

BUN = "bun run --no-install"
DENO = "deno run --cached-only --allow-env --allow-read"
NODE = "node --permission --allow-fs-read=*"
REFUSED = ["array", "optional", "dictionary", "map", "shadowed", "global name"]


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    folder = tmp_path_factory.mktemp("project")
    shutil.copytree(Path(__file__).with_name("helpers"), folder, dirs_exist_ok=True)
    package = folder / "node_modules" / "parti"
    shutil.copytree(typescript_sdk() / "build" / "src", package / "build" / "src")
    shutil.copy(typescript_sdk() / "package.json", package)
    shutil.copytree(program("typescript-tools") / "zod", package.with_name("zod"))
    package.with_name("tracer").mkdir()
    (folder / "tracer.js").rename(package.with_name("tracer") / "index.js")
    (package.with_name("tracer") / "package.json").write_text(
        '{"type": "module", "main": "index.js"}'
    )
    (folder / "package.json").write_text('{"type": "module"}')
    return folder


def run(project, command):
    """Return the output of a command, which must succeed."""
    name, *arguments = command.split()
    quiet = {"DO_NOT_TRACK": "1", "DENO_NO_UPDATE_CHECK": "1", "DENO_DIR": f"{project}/deno"}
    done = subprocess.run(
        [program(name) if name in ("bun", "deno") else name, *arguments],
        cwd=project,
        env=os.environ | quiet,
        capture_output=True,
        text=True,
        timeout=WAIT_S,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.mark.parametrize(
    "runtime", ["node", f"{NODE} --allow-inspector", f"{DENO} --allow-sys=inspector", BUN]
)
def test_a_rollback_waits_exactly_if_only_a_newer_helper_names_the_field(project, runtime):
    assert json.loads(run(project, f"{runtime} rollbacks.ts")) == []
    assert json.loads(run(project, f"{runtime} starts.mjs")) == {}


@pytest.mark.parametrize("options", ["", "--minify --sourcemap", "--minify --compile"])
def test_bun_finds_helpers_in_a_bundle(project, options):
    is_compiled = "--compile" in options
    output = "--outfile=out/program" if is_compiled else "--outdir=out"
    run(project, f"bun build --target=bun {options} {output} rollbacks.ts")
    command = "out/program" if is_compiled else f"{BUN} out/rollbacks.js"
    # A bundle has each CommonJS module as one function, so all of its names count.
    wider = [f"{which} code: other commonjs export" for which in ("newer", "older")]
    assert json.loads(run(project, command)) == wider


@pytest.mark.parametrize(
    ("command", "remedy"),
    [
        (f"{NODE} copy.mjs", "pass --allow-inspector"),
        (f"{DENO} copy.mjs", "pass --allow-sys=inspector"),
        (f"{BUN} copy.mjs vanish", "keep the source files readable"),
    ],
)
def test_unreadable_helpers_stop_only_kinds_that_can_hold_items(project, command, remedy):
    shutil.copy(project / "starts.mjs", project / "copy.mjs")
    outcomes = json.loads(run(project, command))
    steps = {name: step for name, (step, _) in outcomes.items()}
    assert steps == dict.fromkeys(REFUSED, "start") | {"union": "turn"}
    for name, (_, error) in outcomes.items():
        assert remedy in error
        assert ("schema" in error) == (name != "map")
