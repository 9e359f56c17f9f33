"""The benchmark's verdicts, with a virtual CPU clock. `test_commands.py` runs its real rows."""

import time
from types import SimpleNamespace

import pytest

from tests.bench.breadth import __main__ as command
from tests.bench.breadth import measuring
from tests.bench.breadth.measuring import FEATURES, Feature, Row, Way


@pytest.mark.parametrize(
    ("power", "factor", "code", "cells"),
    [
        (1, 2, 0, "| 1.00 | plain | 2.0 |"),
        (1, 4, 0, "| 1.00 | plain | **4.0** |"),
        (2, 0.02, 1, "| **10.00** | plain | 2.0 |"),
    ],
    ids=["linear", "costly", "quadratic"],
)
async def test_growth_fails_the_run_and_a_high_ratio_is_marked(
    monkeypatch, capsys, power, factor, code, cells
):
    used_s = []

    class Counting(Way):
        async def work(self, units):
            used_s.append(units / 1000)

    async def run(trial):
        for way in trial:
            await way.work(trial.size if way.variant == "plain" else factor * trial.size**power)

    clock = SimpleNamespace(process_time=lambda: sum(used_s), monotonic=time.monotonic)
    monkeypatch.setattr(measuring, "time", clock)
    monkeypatch.setattr(measuring, "IDLE_S", 0)
    monkeypatch.setattr(measuring, "gc", SimpleNamespace(freeze=int, collect=int))
    feature = Feature("{} units", "unit", 10, [Row(Counting, "own", Row(Counting, "plain"))], run)
    assert await command.measure([feature], [1], quick=False) == code
    assert cells in capsys.readouterr().out


def test_the_rows_cover_all_interfaces():
    names = [row.way.name for feature in FEATURES for row in feature.rows]
    assert len(names) >= 40
    assert {"Python", "blocking Python", "TypeScript", "Go", "HTTP", "gRPC"} <= {*names}
    sandboxes = {f"{language}'s sandbox" for language in ("Python", "TypeScript", "Go")}
    assert {"command line", *sandboxes} <= {*names}
