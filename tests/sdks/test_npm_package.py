"""The npm package in fresh projects: each way to load it, and the steps of its README.md."""

import re
import shutil
import sys
from pathlib import Path

import pytest

from tests.manual.pages import blocks
from tests.programs import program
from tests.sdks.deployment import WAIT_S
from tests.sdks.suites import output
from tests.support.clusters import wait_settled
from tests.support.layout import ROOT
from tests.support.sdks import TYPESCRIPT, node_tool

pytestmark = [pytest.mark.process, pytest.mark.external, pytest.mark.timeout(900)]

README = TYPESCRIPT / "README.md"
NPM = {"npm_config_prefer_offline": "true", "npm_config_audit": "false"}
IMPORT = 'import { call, entity, EntityError } from "parti";\n'
IMPORT += 'import { Sandbox } from "parti/testing";\n'
REQUIRE = 'const { call, entity, EntityError } = require("parti");\n'
REQUIRE += 'const { Sandbox } = require("parti/testing");\n'
COUNTER = """
const Counter = entity("Counter", { state: { n: 0 }, turns: { add: (c) => ++c.state.n } });
const added = new Sandbox(Counter).entity(Counter, "a").add();
"""
DECLARED = """
import { entity, log, map } from "parti";
import { z } from "zod";
export const Shelf = entity("Shelf", {
  state: { items: [] as { name: string }[] },
  logs: { sold: log<{ name: string }>() },
  maps: { prices: map<{ cents: number }>() },
  turns: { add: (c, name: string, count: number) => c.state.items.push({ name }) + count },
  shared: { all: (c) => c.state, items: (c) => c.state.items, sold: (c) => c.logs.sold.read(0) },
  watches: { first: (c) => c.state.items[0], price: (c, x: string) => c.maps.prices.get(x) },
  args: { add: [z.string(), z.number().default(1)] },
});
"""
NODE10 = ("--moduleResolution", "node10", "--ignoreDeprecations", "6.0")  # TypeScript 5's default
PRINT = "added.then((n) => console.log(n.toFixed(1)));\n"


@pytest.fixture(scope="module")
def packed(tmp_path_factory):
    """The package as a release has it."""
    out = tmp_path_factory.mktemp("dist")
    program("typescript-tools")  # skips without npm
    output([sys.executable, "-m", "tools.dist", "--only", "npm", f"--out={out}/dist"], ROOT)
    [archive] = out.glob("dist/npm/parti-*.tgz")
    return archive


@pytest.fixture
def project(packed, tmp_path):
    """An empty project in which the package is installed."""
    (tmp_path / "package.json").write_text("{}")
    output(["npm", "install", "--offline", packed], tmp_path, **NPM)
    return tmp_path


@pytest.mark.parametrize(
    ("name", "options"),
    [
        ("main.ts", ()),
        ("main.cts", ("--module", "commonjs", *NODE10)),
        ("main.cts", ("--strict", "--module", "node16")),
        ("main.mts", ("--strict", "--module", "nodenext")),
    ],
    ids=["plain tsc", "without exports", "CommonJS", "ESM"],
)
def test_a_program_compiles_and_runs(project, name, options):
    (project / "node_modules/@types").mkdir()
    (project / "node_modules/@types/node").symlink_to(program("typescript-tools") / "@types/node")
    (project / "package.json").write_text('{"type": "module"}')
    (project / name).write_text(IMPORT + COUNTER + PRINT)
    output([node_tool("tsc"), *options, name], project)
    # Jest cannot `require` an ES module, so CommonJS must get its own build.
    command = ["node", "--no-experimental-require-module", name.replace("ts", "js")]
    assert output(command, project) == "1.0\n"


def test_a_sandbox_runs_in_jest_without_configuration(project):
    test = 'test("adds", async () => expect(await added).toBe(1));\n'
    (project / "counter.test.js").write_text(REQUIRE + COUNTER + test)
    assert "1 passed" in output([program("jest-tools") / ".bin/jest"], project)


def test_two_copies_in_a_process_share_the_running_method_and_their_errors(project):
    (project / "library.cjs").write_text('module.exports = require("parti");\n')
    (project / "main.mjs").write_text(
        IMPORT
        + """
        import library from "./library.cjs";
        class SoldOut extends library.EntityError {}
        const Stock = entity("Stock", {
          state: { sold: 0 },
          turns: { sell: (c) => ++c.state.sold, refuse() { throw new SoldOut("SoldOut"); } },
          shared: { sold: (c) => c.state.sold, order: (c) => library.call(Stock, c.key).sold() },
        });
        const once = new Sandbox(Stock).entity(Stock, "a", "id");
        const error = await once.refuse().catch((error) => error);
        await once.sell();
        console.log(library.call === call, await once.order(), error.code);
        console.log(error instanceof library.EntityError, error instanceof SoldOut);
        """
    )
    assert output(["node", "main.mjs"], project) == "false 1 SoldOut\ntrue false\n"


@pytest.fixture(scope="module")
def examples(tmp_path_factory):
    """A project with the README's files, in which its commands ran against a fresh clone."""
    program("typescript-tools")  # skips without npm
    clone, folder = tmp_path_factory.mktemp("clone"), tmp_path_factory.mktemp("examples")
    built = shutil.ignore_patterns("node_modules", "build")
    shutil.copytree(TYPESCRIPT, clone / "sdk/typescript", ignore=built)
    [settings] = blocks(README, "json")
    (folder / "tsconfig.json").write_text(settings)
    for code in blocks(README, "ts"):
        [name] = re.findall(r"\A// (\S+)\n", code)
        (folder / name).write_text(code)
    printed = output(["sh", "-ec", "".join(blocks(README, "sh"))], folder, PARTI=str(clone), **NPM)
    assert re.search(r"\bpass 1\b", printed), printed
    return folder


def test_the_examples_compile_with_the_settings_of_tsc_init(examples, tmp_path):
    (tmp_path / "node_modules").symlink_to(examples / "node_modules")
    for path in examples.glob("*.mts"):
        shutil.copy(path, tmp_path)
    (tmp_path / "declared.mts").write_text(DECLARED)
    output(["sh", "-ec", "npx tsc --init --types node; npx tsc"], tmp_path, **NPM)
    assert "DeepReadonly" in (tmp_path / "declared.d.mts").read_text()


def shown(folder: Path) -> dict[str, list[str]]:
    """Return what the comments say that each example prints."""
    comment = re.compile(r"console\.log\(.*; // (.*)")
    found = {path.stem: comment.findall(path.read_text()) for path in folder.glob("*.mts")}
    return {name: lines for name, lines in found.items() if lines}


def test_the_examples_of_the_readme_print_what_it_shows(examples, hosted):
    hosted.deploy(["node", examples / "app.mjs"], serves="Counter.read")
    expected = {name: lines for name, lines in shown(examples).items() if name != "send"}
    assert len(expected) >= 7
    for name, lines in expected.items():
        printed = output(["node", f"{name}.mjs"], examples, PARTI_URL=hosted.url).splitlines()
        expected_warning = "state.items[].gift is saved"  # of the rollback in release.mts
        assert [line for line in printed if expected_warning not in line] == lines


def test_the_readme_sends_messages(examples, plain):
    plain.deploy([sys.executable, Path(__file__).with_name("echo.py")])
    wait_settled(plain.cluster, timeout_s=WAIT_S)
    printed = output(["node", "send.mjs"], examples, PARTI_URL=plain.url)
    assert printed.splitlines() == shown(examples)["send"]
