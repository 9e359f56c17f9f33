"""The meter of instructions runs, and finds work that was added to a version."""

import re
import shutil
import sys

import pytest

from tests.bench.instructions import __main__ as command
from tests.bench.instructions.callgrind import costs_in
from tests.programs import program
from tests.support.layout import ROOT

DUMP = """events: Ir

fn=(1) CPyDef_router___Router___tick'uv_run
0 10
cfn=(2) PyList_New'CPyDef_router___Router___tick'uv_run
calls=1 0
0 70
0 5

fn=(2)
0 70

totals: 85
"""
WASTE = """
_frame_in = RpcMeter.frame_in
RpcMeter.frame_in = lambda *given: (sum(range(10_000)), _frame_in(*given))
"""
WASTED_COMMIT = """
_merge = merged
merged = lambda holding, effects: (sum(range(30_000 * len(effects))), _merge(holding, effects))[1]
"""


def _ratios(builds, parts, monkeypatch, capsys) -> dict[str, str]:
    options = "--trips=64", "--functions=3", "--only", *parts
    monkeypatch.setattr(sys, "argv", ["", *map(str, builds), *options])
    command.main()
    return dict(re.findall(r"\| ([^|\n]+) \|.* (\d+\.\d\d) \|", capsys.readouterr().out))


def test_a_routine_of_the_interpreter_is_charged_once_to_the_function_that_called_it():
    assert costs_in(DUMP) == {"router.Router.tick/itself": 15, "router.Router.tick/PyList_New": 70}


@pytest.mark.long
@pytest.mark.alone
@pytest.mark.process
@pytest.mark.external
@pytest.mark.timeout(1500)
def test_added_work_shows_only_in_the_loads_that_do_it(tmp_path, monkeypatch, capsys):
    program("valgrind")
    builds = [shutil.copytree(ROOT / "sidecar", tmp_path / name) for name in ("before", "after")]
    with (builds[1] / "parti_sidecar/rpc/meter.py").open("a") as source:
        source.write(WASTE)
    monkeypatch.setattr(command, "CACHE", tmp_path)
    parts = "sidecars", "tls", "python", "entities", "voters"
    ratios = _ratios(builds, parts, monkeypatch, capsys)
    assert float(ratios.pop("a lone message in Python")) == pytest.approx(1, abs=0.1)
    assert float(ratios.pop("64 entity calls at once")) > 0.9
    assert float(ratios.pop("a single entity call over HTTP")) > 0.9
    assert float(ratios.pop("an idle second")) > 0.9
    assert min(float(ratios.pop(f"a single {x}")) for x in ("put", "get")) > 1.2
    assert [float(each) > 1.5 for each in ratios.values()] == [True] * 5, ratios


@pytest.mark.long
@pytest.mark.alone
@pytest.mark.process
@pytest.mark.external
@pytest.mark.timeout(1500)
def test_added_work_in_commits_shows_in_turns_and_not_in_reads(tmp_path, monkeypatch, capsys):
    program("valgrind"), program("postgres")
    builds = [shutil.copytree(ROOT / "sidecar", tmp_path / name) for name in ("before", "after")]
    for build in builds:
        shutil.copytree(ROOT / "sdk/python/parti", build / "parti")
    with (builds[1] / "parti/entities/_runtime/committer.py").open("a") as source:
        source.write(WASTED_COMMIT)
    monkeypatch.setattr(command, "CACHE", tmp_path)
    ratios = _ratios(builds, ("states", "tells", "idle"), monkeypatch, capsys)
    assert len(ratios) == 10
    assert {name: float(ratio) > 1.5 for name, ratio in ratios.items()} == {
        name: "turn" in name for name in ratios
    }, ratios
