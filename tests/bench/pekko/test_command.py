"""The command plans its runs, continues from saved results and reports them, here without a JVM."""

import sys
from xml.etree import ElementTree as ET

import pytest

from parti_shard.keys import partition_of
from tests.bench.pekko import __main__ as command
from tests.bench.pekko import results
from tests.bench.pekko.plan import (
    FAULTS,
    PARTITIONS,
    RATES,
    SYSTEMS,
    Run,
    batches,
    planned,
    probed_keys,
    shard_of,
)
from tests.bench.pekko.results import Rates, Result
from tests.bench.pekko.samples import calls, history
from tests.bench.rounds import IN_FLIGHT

PAUSES_S = {"parti": (2, 9, 1), "Pekko": (20, 15, 16), "tuned": (7, 8, 12)}


def made_up(run):
    if run.part != RATES:
        pause_s = PAUSES_S[run.system][run.number - 1]
        recorded = history(calls("m1", failing=(0, pause_s)), calls("m2"))
        return Result({"compiled": True}, 0.5, recorded)
    scale = (1, 10, 2)[run.number - 1]
    rates = {
        system: Rates(50 * n, 100 * n * scale, [], {x: [x * n * scale] * 2 for x in IN_FLIGHT})
        for n, system in enumerate(SYSTEMS, 1)
    }
    return Result({"compiled": False}, 2.0, rates=rates)


@pytest.fixture
def start(tmp_path, monkeypatch, capsys):
    """Return a function that runs the command, and returns its code, its runs and its output."""

    def run_command(arguments, failing=()):
        measured = []

        def measure(batch, options):
            measured.extend(batch)
            for run in set(batch) - set(failing):
                results.save(options.output, run, made_up(run))

        monkeypatch.setattr(command, "prepare", lambda _: None)
        monkeypatch.setattr(command, "measure", measure)
        monkeypatch.setattr(sys, "argv", ["bench", f"--output={tmp_path}", *arguments.split()])
        return command.main(), measured, capsys.readouterr().out

    return run_command


def test_the_tables_and_the_picture_show_the_median_runs(start, tmp_path):
    code, _, output = start("--only kill stop rates")
    assert code == 0
    assert (
        "| a follower is killed | 2.1 / 16.1 / 8.1 | 2 / 16 / 8 | 0 / 0 / 0 | 2 / 2 / 2 |" in output
    )
    assert "| a follower stops gracefully | 2.1 / 20.1 / 7.1 |" in output
    assert "| calls per second, 64 in flight | 128 | 256 | 384 | 0.50 | 0.33 |" in output
    assert "| MB of a member after the load | 200 | 400 | 600 | 0.50 | 0.33 |" in output
    assert output.count("PLAIN MODULES") == 3
    labels = [
        text for text in ET.parse(tmp_path / "pekko.svg").getroot().itertext() if ": a" in text
    ]
    assert [label.split()[-2] for label in labels] == ["2.1", "16.1", "8.1"]


def test_a_second_start_repeats_only_the_run_that_failed(start):
    failing = Run("cut", "tuned", 1)
    code, measured, output = start("--only cut", [failing])
    assert (code, len(measured)) == (1, 3)
    assert "| 2.1 / 20.1 / not run |" in output
    code, measured, output = start("--only cut")
    assert (code, measured) == (0, [failing])
    assert "| 2.1 / 20.1 / 7.1 |" in output


def test_only_runs_that_wait_for_pekkos_timers_share_the_machine():
    runs = planned([*FAULTS, RATES], SYSTEMS, 3)
    grouped = batches(runs, 3)
    assert sorted(run for batch in grouped for run in batch) == sorted(set(runs))
    assert max(map(len, grouped)) == 3
    shared = [run for batch in grouped if len(batch) > 1 for run in batch]
    assert {run.system for run in shared} == {"Pekko", "tuned"}
    assert not {run.part for run in shared} & {"stop", "leader-stop", RATES}


def test_each_partition_and_each_shard_has_one_probed_key():
    assert shard_of("hello") == 99_162_322 % PARTITIONS  # Java's "hello".hashCode()
    keys = probed_keys()
    assert sorted(map(shard_of, keys)) == list(range(PARTITIONS))
    assert sorted(partition_of(key.encode(), PARTITIONS) for key in keys) == list(range(PARTITIONS))
