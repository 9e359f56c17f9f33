"""Compare parti with Ray's actors by rate, by memory, and by the pause after a fault.

Ray probes outside addresses. So this command needs root: it starts itself again in a network
namespace that has only loopback, and in a process namespace whose processes all end with it.
"""

import argparse
import itertools
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from parti_cli.dev.launching import import_path_environment
from tests.bench.pekko.__main__ import positive
from tests.bench.ray.clusters import FOR_FAULTS_ONLY, RAY, SYSTEMS, Parti, Ray
from tests.bench.ray.measurements import FAULTS, pause_s, rates
from tests.bench.report import Report, machine, say, warnings
from tests.bench.rounds import Plan
from tests.bench.stats import ROUNDS_MIN, Spread
from tests.process.networks.namespaces import UNSHARE, require_only_loopback, run
from tests.programs import program
from tests.support.layout import ROOT

PARTS = ["rates", *FAULTS]
INHERITED = ("PATH", "PYTHONPATH", "HOME", "XDG_CACHE_HOME")  # no proxy, and no setting of Ray


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.bench.ray", description=__doc__)
    add = parser.add_argument
    add("--only", nargs="+", choices=PARTS, default=PARTS)
    text = (
        "recipe is parti with a lease of 700 ms, and quick is tuned Ray with health checks as quick"
        "; rates always include parti, and never these two"
    )
    add("--systems", nargs="+", choices=SYSTEMS, default=SYSTEMS, help=text)
    add("--runs", type=positive, default=3, help="of each fault")
    add("--rounds", type=positive, default=ROUNDS_MIN, help="of each rate")
    add("--seconds", type=float, default=0.7, help="of each round")
    add("--inside", type=Path, help=argparse.SUPPRESS)
    return parser.parse_args()


def measure(options: argparse.Namespace) -> Report:
    require_only_loopback("Ray")
    run(program("ip"), "link", "set", "lo", "up")
    report, numbers = Report(machine(), warnings=warnings()), itertools.count()

    def started(system):
        say(f"starting {system}")
        (folder := options.inside / str(next(numbers))).mkdir()  # short, for Ray's unix sockets
        return closing((Ray if system in RAY else Parti)(folder, system))

    if "rates" in options.only:
        with ExitStack() as stack:
            systems = [
                x for x in dict.fromkeys(["parti", *options.systems]) if x not in FOR_FAULTS_ONLY
            ]
            clusters = {system: stack.enter_context(started(system)) for system in systems}
            rates(clusters, Plan(options.rounds, options.seconds), report)
    for fault, system in itertools.product(filter(FAULTS.get, options.only), options.systems):
        pauses_s = []
        for _ in range(options.runs):
            with started(system) as cluster:
                pauses_s.append(pause_s(cluster, fault))
        report.figure(f"{system}: pause after a {fault}, s", Spread.of(pauses_s))
    return report


def main() -> int:
    options = parse()
    if options.inside:
        print(measure(options).text())
        return 0
    if sys.platform != "linux" or os.geteuid():
        sys.exit("Ray may run only in a network namespace, which needs root on Linux")
    try:
        for name in ("ip", "ray") if RAY.keys() & options.systems else ("ip",):
            program(name)  # nothing can be installed inside
    except pytest.skip.Exception as reason:
        sys.exit(str(reason))
    folder = tempfile.mkdtemp()
    command = [*UNSHARE, sys.executable, "-m", "tests.bench.ray", *sys.argv[1:], "--inside", folder]
    environment = {x: value for x, value in import_path_environment().items() if x in INHERITED}
    if code := subprocess.call(command, cwd=ROOT, env=environment, stdin=subprocess.DEVNULL):
        say(f"the run has failed, and its logs are in {folder}")
    else:
        shutil.rmtree(folder)
    return code


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the namespace ends too
    sys.exit(main())
