"""The shop of each language passes the shared scenarios in its own sandbox."""

import json
import runpy
from pathlib import Path

import pytest

import parti
from parti.entities.testing import Sandbox
from tests.sdks.suites import output
from tests.support.layout import ROOT
from tests.support.sdks import typescript_app

SHOP = ROOT / "examples" / "shop"
SCENARIOS = json.loads((SHOP / "scenarios.json").read_text(encoding="utf-8"))


@pytest.mark.slow_cases
@pytest.mark.parametrize("name", SCENARIOS)
async def test_python(name):
    shop = runpy.run_path(str(SHOP / "python" / "shop.py"))
    async with Sandbox(shop["Article"], shop["Customer"]) as sandbox:
        for step in SCENARIOS[name]:
            if "restart" in step:
                await sandbox.restart()
            elif "advance" in step:
                await sandbox.advance(step["advance"])
            else:
                kind, method = step["call"].split(".")
                entity = sandbox.entity(shop[kind], step["key"], call_id=step.get("id"))
                try:
                    got = {"ok": await getattr(entity, method)(*step.get("args", []))}
                except parti.EntityError as error:
                    got = {"error": type(error).__name__, "args": list(error.args)}
                assert got == step["expect"], step


@pytest.mark.external
@pytest.mark.timeout(600)
def test_typescript():
    tests = Path(typescript_app(SHOP / "typescript")[1]).with_name("shop.test.mjs")
    printed = output(["node", "--test-reporter=tap", tests], SHOP / "typescript")
    assert f"# pass {len(SCENARIOS)}\n" in printed


@pytest.mark.external
@pytest.mark.timeout(600)
def test_go():
    command = ["go", "test", "-trimpath", "-count=1", "-v"]
    printed = output(command, SHOP / "go", CGO_ENABLED="0")
    assert printed.count("--- PASS: TestScenarios/") == len(SCENARIOS)
