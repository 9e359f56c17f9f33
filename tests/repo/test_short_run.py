"""`.ci/run` omits only tests that a change is unlikely to break, and prints each step's time."""

import re
import shutil
import subprocess
from types import SimpleNamespace

import pytest

from tests import short_run
from tests.mutants.table import MUTANTS
from tests.programs import PROGRAMS
from tests.remaining_run import OUTAGE, remaining
from tests.short_run import GROUPS, chosen, needed_programs
from tests.slow_files import SLOW_FILES, too_slow
from tests.support.layout import ROOT

JAVA = "tests/examples/test_java.py"


def item(test, *markers, **parameters):
    return SimpleNamespace(
        nodeid=test,
        iter_markers=lambda: [SimpleNamespace(name=name) for name in markers],
        callspec=SimpleNamespace(params=parameters),
    )


def test_the_groups_name_only_what_exists():
    paths = list(short_run.COMPILED_AGAIN)
    for group in GROUPS.values():
        paths += [*group.folders, *(f"tests/{test}".partition("::")[0] for test in group.tests)]
        assert set(group.programs) <= set(PROGRAMS)
    assert [path for path in paths if not list(ROOT.glob(f"{path}*"))] == []


@pytest.mark.parametrize(
    ("changed", "runs"), [("README.md", False), ("examples/java/pom.xml", True), (JAVA, True)]
)
def test_a_group_runs_and_is_built_only_after_a_change_of_its_files(changed, runs):
    external, plain = item(f"{JAVA}::test_a", "external"), item(f"{JAVA}::test_b")
    changes = [changed, "host/parti_host/main.py"]  # which starts the examples' whole group
    assert chosen([external, plain], changes) == ([external, plain] if runs else [plain])
    assert ("example-java" in needed_programs([changed])) == runs
    assert {"postgres", "nats-server", "redis-server", "kafka"} <= set(needed_programs([changed]))


@pytest.mark.parametrize(
    ("changed", "runs"),
    [
        ("operator/parti_operator/main.py", False),
        ("sidecar/parti_raft/log.py", True),
        ("tests/parti_kv/test_b.py", True),
    ],
)
def test_a_whole_group_runs_after_a_change_of_its_tests_or_of_what_they_use(changed, runs):
    tests = [item("tests/parti_kv/test_a.py::test_a", "slow")]
    assert chosen(tests, [changed]) == (tests if runs else [])
    assert remaining(tests, [changed]) == ([] if runs else tests)


def test_the_files_with_the_most_tests_per_second_stay_in_make_test():
    times = ["1\ta.py", "3\ta.py::x", "3\tb.py::x\t0.1", "3\tb.py::y", "0.1\tmarked.py"]
    assert too_slow(times, budget_s=10.9) == ["a.py", "marked.py"]
    assert too_slow(times, budget_s=11.1) == ["marked.py"]


def test_the_slow_files_exist():
    assert [file for file in SLOW_FILES if not (ROOT / file).is_file()] == []


def test_an_ignored_part_of_a_groups_folder_does_not_start_its_tests():
    trial = item("tests/bench/test_commands.py::test_a", "external")
    assert chosen([trial], ["tests/bench/pekko/plan.py"]) == []
    assert chosen([trial], ["tests/bench/pekko/plan.py", "tests/bench/stats.py"]) == [trial]


@pytest.mark.parametrize(
    ("file", "marker", "more", "seeds"),
    [
        ("tests/test_a.py", "slow", {}, [0, 3]),
        ("tests/test_a.py", "process", {}, [0, 1, 2, 3]),
        ("tests/test_a.py", "slow", {"size": 3}, [0, 1, 2, 3]),
        ("tests/sim/test_sim.py", "slow", {}, [0, 1, 2, 3]),
    ],
)
def test_a_slow_random_test_runs_every_third_seed(file, marker, more, seeds):
    items = [item(f"{file}::test_a[{seed}]", marker, seed=seed, **more) for seed in range(4)]
    assert [each.callspec.params["seed"] for each in chosen(items, [file])] == seeds


def test_every_case_of_a_test_that_detects_a_mutant_of_a_changed_file_runs():
    tests = {test for mutant in MUTANTS for test in mutant.killers if "::" in test}
    items = [
        item(test if "[" in test else f"{test}[{seed}]", "slow", seed=seed)
        for test in tests
        for seed in range(3)
    ]
    assert chosen(items, [mutant.path.as_posix() for mutant in MUTANTS]) == items


def test_without_a_change_only_the_core_of_the_real_processes_runs():
    core = [item(f"{file}::test_a", "process") for file in short_run.CORE]
    assert all(file in (ROOT / "Makefile").read_text() for file in short_run.CORE)
    assert chosen([*core, item("tests/process/test_b.py::test_a", "process")], []) == core


@pytest.mark.parametrize("changed", [[], [JAVA]])
def test_both_scripts_together_run_each_test_once(changed):
    items = [item(f"tests/test_a.py::test_a[{seed}]", "slow", seed=seed) for seed in range(5)]
    items += [item(f"{JAVA}::test_a", "external"), item(f"{JAVA}::test_b")]
    items += [item(f"tests/kube/scenarios/test_{name}.py::a", "kube") for name in ("faults", "b")]
    both = chosen(items, changed) + remaining(items, changed)
    assert sorted(each.nodeid for each in both) == sorted(each.nodeid for each in items)


def test_the_full_run_keeps_each_file_that_make_kube_does_not_run_whole():
    assert f"OUTAGE := {OUTAGE}\n" in (ROOT / "Makefile").read_text()
    items = [
        item(f"{OUTAGE}::test_a", "kube"),
        item("tests/kube/test_a.py::test_start", "kube"),
        item("tests/kube/test_a.py::test_roll", "kube", "slow_on_kube"),
    ]
    assert remaining([*items, item("tests/kube/test_b.py::test_a", "kube")], []) == items


@pytest.mark.parametrize(
    ("keeps_going", "steps", "code", "results"),
    [
        ("", "", 1, ["passed  a", "FAILED  b"]),
        ("1", "", 1, ["passed  a", "FAILED  b", "passed  c"]),
        ("", "c a", 0, ["passed  c", "passed  a"]),
        ("", "a d", 2, []),
    ],
)
def test_steps_run_in_order_and_end_with_their_results(tmp_path, keeps_going, steps, code, results):
    (folder := tmp_path / ".ci").mkdir()
    shutil.copy(ROOT / ".ci" / "steps.sh", folder)
    (folder / "run").write_text(
        f'. "$(dirname "$0")/steps.sh"; STEPS=(a b c); KEEPS_GOING={keeps_going}\n'
        "step_a() { true; }; step_b() { false; true; }; step_c() { true; }\n"
        'run_steps "${@:-${STEPS[@]}}"\n'
    )
    command = ["bash", folder / "run", *steps.split()]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    shown = re.findall(r"\d s  (\w+  \w)\n", done.stdout)
    assert (done.returncode, shown) == (code, results), done.stderr


def test_the_full_check_ends_with_its_ten_slowest_files(tmp_path):
    (folder := tmp_path / ".ci").mkdir()
    shutil.copy(ROOT / ".ci" / "steps.sh", folder)
    (folder / "full").write_text(
        '. "$(dirname "$0")/steps.sh"; KEEPS_GOING=1\n'
        'step_a() { for n in {1..12}; do echo -e "$n\\tt$n.py::x"; done > "$PARTI_TIMES_FILE"; }\n'
        'step_b() { echo -e "20.5\\tt1.py::y[a::b]" > "$PARTI_TIMES_FILE"; }\n'
        "run_steps a b\n"
    )
    output = subprocess.check_output(["bash", folder / "full"], text=True, timeout=60)
    shown = re.findall(r"(\d+) s  (t\d+).py", output)
    assert shown == [("21", "t1"), *((str(n), f"t{n}") for n in range(12, 3, -1))]
