"""Programs that were written for release 0.3 of the TypeScript SDK still compile and run.

If a released export or signature is gone, restore it. Add it to `CHANGED` only if the new form
accepts all that the old one did, or if the old one described a wrong result.
"""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from tests.programs import program
from tests.released.programs import RELEASE_0_3, released_tree
from tests.sdks.suites import output
from tests.support.sdks import TYPESCRIPT, node_tool

pytestmark = [pytest.mark.external, pytest.mark.timeout(600)]

# The beginnings of released lines that read differently today.
CHANGED = {
    "parti entity <": "the state may also be a schema, and a kind may have logs",
    "parti Definition.state:": "a type parameter whose default is the same type",
    "parti Definition.turns?:": "the context has logs",
    "parti Definition.shared?:": "`this` has a type",
    "parti Definition.watches?:": "`this` has a type",
    "parti Calls =": "the call of a method that only throws is a promise, not `never`",
    "parti remote <": "a method can also be listed as a plain call",
    "parti Client new (": "an optional second argument",
}


@pytest.fixture(scope="module")
def release():
    with released_tree(RELEASE_0_3) as tree:
        yield tree / "sdk" / "typescript"


def surface(sdk: Path) -> set[str]:
    script = Path(__file__).with_name("typescript_surface.cjs")
    return set(output(["node", script, program("typescript-tools"), sdk], sdk).splitlines())


def test_every_released_export_and_signature_still_exists(release):
    released, today = surface(release), surface(TYPESCRIPT)
    assert len(released) > 150
    gone = released - today
    assert sorted(line for line in gone if not line.startswith(tuple(CHANGED))) == []
    for start in CHANGED:
        assert any(line.startswith(start) for line in gone), f"{start} has not changed"
        assert any(line.startswith(start) for line in today), f"{start} is gone"


def test_the_tests_of_the_release_compile_and_pass_with_the_sources_of_today(release, tmp_path):
    sdk = shutil.copytree(release, tmp_path / "sdk", ignore=shutil.ignore_patterns("src"))
    shutil.copytree(TYPESCRIPT / "src", sdk / "src")
    (sdk / "node_modules").symlink_to(program("typescript-tools"))
    # That release refused every number beyond 2^53 - 1, although JSON keeps it. It also refused
    # objects without a prototype.
    kinds = sdk / "test" / "kinds.ts"
    lines = kinds.read_text().splitlines(keepends=True)
    kept = [line for line in lines if "2 ** 53" not in line and "create(null)" not in line]
    kinds.write_text("".join(kept))
    # On a busy machine, a grant of 20 ms expires before it arrives, and `lock` then asks again.
    transport = sdk / "test" / "transport.test.ts"
    text = transport.read_text().replace('"valid_ms":20}', '"valid_ms":2000}')
    transport.write_text(text.replace("0, 0, 25);", "0, 0, 2005);"))
    output([node_tool("tsc")], sdk)
    files = sorted(sdk.glob("build/test/*.test.js"))
    assert "# pass 35\n" in output(["node", "--test", "--test-reporter=tap", *files], sdk)
