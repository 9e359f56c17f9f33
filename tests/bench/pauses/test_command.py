"""The benchmark's arithmetic, its agreement with the manual, and a short run of it."""

import os
import re
import sys

import pytest
import yaml

from parti_operator.spec import warnings
from tests.bench.pauses import __main__ as command
from tests.bench.pauses.isolated import Job
from tests.bench.pauses.plan import RECIPES, TABLE, Failure
from tests.bench.pauses.trials import Call, Trial, late_handlers, longest_pause_s
from tests.manual.pages import DOCS, blocks, written
from tests.parti_operator.children.sample_entities import shop
from tests.programs import program

PAGE = DOCS / "run/failover.md"


def test_a_pause_lasts_from_a_call_until_any_answer_of_its_key():
    calls = [Call("a", 0, 1, ""), Call("a", 2, 9, "lost"), Call("a", 3, 5, ""), Call("b", 1, 3, "")]
    assert longest_pause_s(calls, ["a"], now_s=20) == 3
    assert longest_pause_s([*calls, Call("b", 4, 6, "lost")], ["a", "b"], now_s=20) == 16


def test_a_handler_is_late_only_after_a_higher_epoch_of_its_own_key():
    assert late_handlers(["2 a 2", "1 a 1", "3 b 1"]) == 0
    assert late_handlers(["2 a 2", "3 a 1", "4 a 1", "5 a 2"]) == 2


@pytest.mark.parametrize(
    ("way", "fault", "forbidden"),
    [("sdk", "freeze-app", 2), ("http", "kill-app", 2), ("http", "freeze-app", 0)],
)
def test_only_a_frozen_http_server_may_overlap(way, fault, forbidden):
    job = Job("new", {}, tls=True, failure=Failure("title", way, fault))
    trials = [["follower", Trial(pause_s, 0.1, pause_s == 1, {})] for pause_s in (1, 1, 9)]
    lines, overlaps = command.pause_table([job], [trials])
    assert overlaps == forbidden
    assert lines[-1].startswith("| title | 1.0 | 0.1 | none | 2")


def test_the_manuals_table_has_every_measured_failure():
    assert [row.title for row in TABLE if f"| {row.title} |" not in written(PAGE)] == []


@pytest.mark.parametrize(("number", "recipe"), [(0, "new"), (1, "running")])
def test_the_manuals_manifests_give_the_measured_settings(number, recipe):
    spec = yaml.safe_load(blocks(PAGE, "yaml")[number])["spec"]
    spec.pop("template", None)
    cluster = shop(**spec)
    given = {row["name"]: row["value"] for row in cluster.sidecar.env}
    given["PARTI_LEASE_TTL_MS"] = str(cluster.lease_ttl_ms)
    assert given == {"PARTI_LEASE_TTL_MS": "2000"} | RECIPES[recipe]
    assert warnings(cluster) == ()


@pytest.mark.process
@pytest.mark.external
@pytest.mark.long
@pytest.mark.alone
@pytest.mark.timeout(400)
@pytest.mark.skipif(sys.platform != "linux" or os.geteuid() != 0, reason="needs root on Linux")
@pytest.mark.parametrize(
    ("arguments", "row"),
    [
        ("--faults lose-node --roles follower --runs 1", r"\| sdk: lose-node \| ([\d.]+) \|"),
        ("--load 8", r"\| running \| \d+ \| ([\d,]+) \| \d+ \| \d+ \|"),
    ],
    ids=["fault", "load"],
)
def test_a_short_run_prints_its_figures(monkeypatch, capfd, arguments, row):
    for name in ("ip", "nft"):
        program(name)
    monkeypatch.setattr(sys, "argv", f"bench --recipes running {arguments}".split())
    assert command.main() == 0
    assert float(re.search(row, capfd.readouterr().out)[1].replace(",", "")) > 1
