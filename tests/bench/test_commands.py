"""Every benchmark runs, at a size that only shows that it still works."""

import os
import subprocess
import sys

import pytest

from parti_cli.dev.launching import import_path_environment
from tests.programs import program
from tests.released.programs import LAST_RELEASE, released
from tests.support.layout import ROOT

BRIEFLY = "--rounds 1 --seconds 0.2"
SMALL_PARTS = "messages tls go entries gateway store log entities tells host"  # all but owners
# A module, its arguments, smaller values for its constants, and a word of its last figure.
SHORT_RUNS = [
    ("against", f"HEAD HEAD --plain {BRIEFLY} --only {SMALL_PARTS}", "", "through the host"),
    ("breadth.__main__", "--quick", "", " rows, 0 grow"),
    ("collection", "", "ENTITIES=1000, STORE_BYTES=1 << 20, COLLECTIONS=1", "1000 entities"),
    ("consumer_rate", "", "ROUNDS=1, RECORDS=dict(python=640, go=640)", "python:"),
    ("entities.__main__", "primary --seconds 0.1", "", "90 stores, 64 turns"),
    ("entities.__main__", "steady --answers 200 --seconds 0.2", "", "pause in a crash"),
    ("entities.__main__", "backlog --tells 1000", "", "CPU ratio"),
    ("entities.__main__", "cpu --ids 80", "", "its repeat, shuffled"),
    ("entities.__main__", "viewers --readers 600 --seconds 0.4", "", "after a kill, all"),
    ("feeds", "rate --sources redis --partitions 4 --records 2000", "", "| redis | 4 |"),
    ("gateway", f"requests {BRIEFLY}", "", "Load average"),
    ("gateway", f"grpc {BRIEFLY}", "", "Load average"),
    ("gateway", "streams --seconds 0.6", "", "Load average"),
    ("gateway", "sockets --open 50 --busy 10 --seconds 1", "", "Load average"),
    ("entries", f"ways {BRIEFLY}", "", "send-many"),
    ("entries", "packets", "", "two packets"),
    ("members", "roll --members 3", "PARTITIONS=16", ", 0 failed"),
    ("members", "idle --members 3 --seconds 1", "PARTITIONS=16, SETTLE_S=0", "mean member"),
    ("nested_calls", "--rounds 1", "CALLS=20", "all partitions"),
    ("overload.__main__", "python --only overload --brief", "", "0 targets missed"),
    ("static_rate", "", "ROUNDS=1, SECONDS=0.01, SIZES={256: (50, 300)}", "go | JetStream"),
    ("streams", "", "STREAMS=5, ROUNDS=1, PAUSE_S=0.001", "cancellation"),
    ("warm", "cache pauses", "KEYS=100, MOVES=2", "pause with 16 MB"),
]
# The tests that run the other benchmarks, and check their results too.
RUN_BY = {
    "__main__": "process/selftest/test_bench.py",
    "batching": "manual/test_protocol_page.py",
    "cpu_limits": "process/limits/test_cpu_limits.py",
    "dead_members": "process/networks/test_networks.py",
    "embeddings": "examples/embeddings/test_real_model.py",
    "instructions/__main__": "bench/instructions/test_command.py",
    "items": "process/features/test_items.py",
    "long_calls": "process/partitions/test_long_calls.py",
    "network/plot": "bench/network/test_plot.py",
    "overload/computing": "process/partitions/test_overload.py",
    "pauses/__main__": "bench/pauses/test_command.py",
    "pekko/__main__": "bench/pekko/test_command.py",
    "ray/__main__": "bench/ray/test_command.py",
    "scaling": "kube/scenarios/test_scaling_bench.py",
    "soak/__main__": "bench/soak/test_command.py",
    "tracing": "process/watching/test_cost.py",
}
# The programs of each benchmark, so that a missing program skips its test.
NEEDS = {
    "against": "http-load",
    "breadth.__main__": "nginx",
    "consumer_rate": "nats-server",
    "static_rate": "nats-server",
    "entities.__main__": "postgres",
    "feeds": "redis-server",
    "gateway": "nginx",
    "entries": "http-load",
}


@pytest.mark.process
@pytest.mark.external
@pytest.mark.timeout(400)
@pytest.mark.parametrize(
    ("module", "arguments", "constants", "word"),
    SHORT_RUNS,
    ids=[f"{module} {arguments.partition(' ')[0]}" for module, arguments, *_ in SHORT_RUNS],
)
def test_a_short_run_prints_its_figures(module, arguments, constants, word):
    if arguments == "packets":
        program("hello-java")
    elif module in NEEDS:
        program(NEEDS[module])
    else:
        released(LAST_RELEASE)  # skips in a clone without the history
    script = (
        f"import sys, tests.bench.{module} as bench; vars(bench).update({constants});"
        "sys.exit(bench.main())"
    )
    done = subprocess.run(
        [sys.executable, "-c", script, *arguments.split()],
        cwd=ROOT,
        env=os.environ | import_path_environment(),
        capture_output=True,
        text=True,
        check=False,
    )
    # The gateway's benchmark exits with 1 if it misses a target of speed.
    assert done.returncode in ((0, 1) if module == "gateway" else (0,)), done.stdout + done.stderr
    assert word in done.stdout, done.stdout + done.stderr


def test_every_program_is_run_by_a_test_or_started_by_a_benchmark():
    folder = ROOT / "tests" / "bench"
    files = (path for path in folder.rglob("*.py") if not path.name.startswith("test_"))
    texts = {str(path.relative_to(folder).with_suffix("")): path.read_text() for path in files}
    programs = {name for name, text in texts.items() if '__name__ == "__main__"' in text}
    commands = {name for name in programs if "\ndef main(" in texts[name] and "_worker" not in name}
    assert commands == {module.replace(".", "/") for module, *_ in SHORT_RUNS} | RUN_BY.keys()
    for test in RUN_BY.values():
        assert "tests.bench" in (ROOT / "tests" / test).read_text()
    for name in programs - commands:
        users = [other for other, text in texts.items() if name.split("/")[-1] in text]
        assert set(users) - {name}, f"no benchmark starts {name}"
