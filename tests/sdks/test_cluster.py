"""The SDKs and the shops against real clusters."""

import json
import sys
import time
from functools import partial
from pathlib import Path

import pytest

from tests.sdks.deployment import WAIT_S, Deployment, wait_until
from tests.sdks.suites import run_go, run_typescript
from tests.support.clusters import wait_settled
from tests.support.layout import ROOT
from tests.support.sdks import go_app, go_tests, typescript_app, typescript_sdk

pytestmark = [pytest.mark.process, pytest.mark.external, pytest.mark.timeout(900)]

SHOP = ROOT / "examples" / "shop"
SCENARIOS = json.loads((SHOP / "scenarios.json").read_text(encoding="utf-8"))


def test_the_entities_of_typescript_behave_as_in_its_sandbox(hosted):
    hosted.deploy(["node", typescript_sdk() / "build/test/app.js"], serves="Probe.read")
    run_typescript("entities*", hosted.url)


def test_the_entities_of_go_behave_as_in_its_sandbox(hosted):
    hosted.deploy([go_tests()], serves="Gauge.read")
    run_go("TestEntities", hosted.url)


@pytest.mark.parametrize(("run", "tests"), [(run_typescript, "cluster"), (run_go, "TestCluster")])
def test_every_call_of_the_client(plain, run, tests):
    plain.deploy([sys.executable, Path(__file__).with_name("echo.py")])
    assert not plain.cluster.workers_ended(timeout_s=WAIT_S)
    wait_settled(plain.cluster, timeout_s=WAIT_S)
    run(tests, plain.url)


@pytest.mark.parametrize(("language", "build"), [("typescript", typescript_app), ("go", go_app)])
def test_a_hosted_shop_passes_the_scenarios(hosted, language, build):
    hosted.deploy(build(SHOP / language), serves="Article.pieces")
    play(hosted, language)


def test_the_python_shop_passes_the_scenarios(plain):
    plain.deploy([sys.executable, SHOP / "python" / "shop.py"], serves="Article.pieces")
    play(plain, "python")


def play(shop: Deployment, language: str) -> None:
    """Run all scenarios. Every text in them is a key, which gets the language as a prefix."""

    def prefixed(values):
        return [f"{language} {each}" if isinstance(each, str) else each for each in values]

    for steps in SCENARIOS.values():
        for before, step in zip([{}, *steps], steps, strict=False):
            if "restart" in step:
                shop.cluster.reload_workers()
            elif "advance" in step:
                time.sleep(step["advance"])
            else:
                key, *args = prefixed([step["key"], *step.get("args", [])])
                call = partial(shop.call, step["call"], key, args, step.get("id", ""))
                expected = {k: prefixed(v) if k == "args" else v for k, v in step["expect"].items()}
                if "advance" in before:  # a read, which waits for reminders and tells
                    wait_until(lambda call=call, expected=expected: call() == expected)
                assert call() == expected, step
