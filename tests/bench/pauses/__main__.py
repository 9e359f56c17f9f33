"""Measure how long failures pause keys, and print the figures of docs/run/failover.md.

Three real members get calls at a fixed rate. A pause lasts from a call until its key next answers.
The command exits with 1 if two owners overlap: if a handler begins after one of a higher epoch, or
if an entity answers with the same count twice. It needs root, because each cluster gets its own
network namespace. The clusters mostly wait for timeouts, so several run concurrently.
"""

import argparse
import json
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import msgspec
import pytest

from parti_cli.dev.launching import import_path_environment
from tests.bench.pauses.isolated import Job
from tests.bench.pauses.plan import ENTITY_WAYS, FAULTS, RECIPES, ROLES, TABLE, WAYS, Failure
from tests.bench.pauses.trials import Load, Trial
from tests.bench.pekko.__main__ import positive
from tests.bench.report import markdown, say, warnings
from tests.process.networks.namespaces import UNSHARE
from tests.programs import program
from tests.support.layout import ROOT

INHERITED = ("PATH", "PYTHONPATH", "HOME", "XDG_CACHE_HOME")  # no proxy, and no setting of parti
JOB_S_MAX = 3_600
ENDS_WITH_PARENT = ("setpriv", "--pdeathsig=KILL")  # `unshare` ignores SIGTERM


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.bench.pauses", description=__doc__)
    add, faults = parser.add_argument, "; ".join(f"{x}: {text}" for x, text in FAULTS.items())
    add("--recipes", nargs="+", choices=RECIPES, default=list(RECIPES))
    add("--faults", nargs="+", choices=FAULTS, help=f"instead of the table's rows. {faults}")
    add("--ways", nargs="+", choices=WAYS, default=["sdk"], help="for --faults")
    add("--roles", nargs="+", choices=ROLES, default=ROLES, help="of the victim, for --faults")
    add("--set", action="append", default=[], metavar="NAME=VALUE", help="overrides the recipes")
    add("--runs", type=positive, default=3, help="of each failure; the table shows the median")
    add("--jobs", type=positive, default=4, help="clusters that run concurrently")
    add("--no-tls", dest="tls", action="store_false")
    text = "instead of faults, count expiries and elections under saturating load"
    add("--load", type=positive, metavar="SECONDS", help=text)
    return parser.parse_args()


def jobs_of(options: argparse.Namespace) -> list[Job]:
    pairs = (setting.partition("=") for setting in options.set)
    changed = {f"PARTI_{name.upper()}": value for name, _, value in pairs}
    failures = [None] if options.load else TABLE
    if options.faults and not options.load:
        failures = [
            Failure(f"{way}: {fault}", way, fault, tuple(options.roles))
            for way in options.ways
            for fault in options.faults
        ]
    return [
        Job(name, RECIPES[name] | changed, options.tls, failure, options.runs, options.load or 0)
        for failure in failures
        for name in options.recipes
    ]


def run_job(job: Job) -> list:
    """Return the job's results. If it fails, keep its logs and return none."""
    folder, title = tempfile.mkdtemp(prefix="pauses-"), job.failure.title if job.failure else "load"
    command = [*ENDS_WITH_PARENT, *UNSHARE, sys.executable, "-m", "tests.bench.pauses.isolated"]
    environment = {x: value for x, value in import_path_environment().items() if x in INHERITED}
    environment["PYTHONPATH"] = os.pathsep.join(
        str(Path(path).resolve()) for path in [*environment["PYTHONPATH"].split(os.pathsep), ROOT]
    )
    environment["GRPC_ENABLE_FORK_SUPPORT"] = "0"  # or gRPC logs each start of a process
    done = subprocess.run(
        [*command, msgspec.json.encode(job), folder],
        env=environment,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        timeout=JOB_S_MAX + job.load_s,
        check=False,
    )
    if done.returncode:
        say(f"{title}, {job.recipe}: the run has failed, and its logs are in {folder}")
        return []
    shutil.rmtree(folder)
    results = [json.loads(line) for line in done.stdout.splitlines()]
    rows = results if job.failure else []
    pauses = ", ".join(f"{role} {Trial(*trial).pause_s:.2f} s" for role, trial in rows)
    say(f"{title}, {job.recipe}: {pauses or 'done'}")
    return results


def load_table(jobs: list[Job], results: list[list]) -> list[str]:
    heads = [
        "Settings",
        "Idle millicores of a sidecar",
        "Calls per second",
        "Expiries",
        "Elections",
    ]
    rows = [
        [job.recipe, *(f"{value:,.0f}" for value in Load(*result))]
        for job, found in zip(jobs, results, strict=True)
        for result in found
    ]
    return markdown(heads, rows)


def pause_table(jobs: list[Job], results: list[list]) -> tuple[list[str], int]:
    """Return the lines of the table, and the number of overlaps that G1 forbids."""
    cells: dict[Failure, list[str]] = {job.failure: [] for job in jobs}
    trials: dict[Failure, list[Trial]] = {failure: [] for failure in cells}
    for job, found in zip(jobs, results, strict=True):
        trials[job.failure] += [Trial(*trial) for _, trial in found]
        medians_s = [
            statistics.median(Trial(*trial).pause_s for of, trial in found if of == role)
            for role in (job.failure.roles if found else ())
        ]
        cells[job.failure].append(" / ".join(f"{each:.1f}" for each in medians_s) or "failed")
    rows, forbidden = [], 0
    for failure, own in trials.items():
        overlaps = sum(trial.overlaps for trial in own)
        forbidden += 0 if failure.may_overlap else overlaps
        errors = sum((Counter(trial.errors) for trial in own), Counter())
        others_s = max((trial.others_pause_s for trial in own), default=0)
        allowed = " (allowed by G1)" if failure.may_overlap and overlaps else ""
        failed = ", ".join(f"{count} {name}" for name, count in errors.most_common()) or "none"
        rows.append(
            [failure.title, *cells[failure], f"{others_s:.1f}", failed, f"{overlaps}{allowed}"]
        )
    recipes = (f"{name}, s" for name in dict.fromkeys(job.recipe for job in jobs))
    heads = ["Failure", *recipes, "Other keys at most, s", "Failed calls", "Overlaps"]
    return markdown(heads, rows), forbidden


def main() -> int:
    options = parse()
    if sys.platform != "linux" or os.geteuid():
        sys.exit("this benchmark creates network namespaces, which needs root on Linux")
    jobs = jobs_of(options)
    has_entities = any(job.failure and job.failure.way in ENTITY_WAYS for job in jobs)
    try:
        for name in ("ip", "nft", *["postgres"] * has_entities):
            program(name)  # nothing can be installed inside
    except pytest.skip.Exception as reason:
        sys.exit(str(reason))
    for warning in warnings():
        say(warning)
    with ThreadPoolExecutor(options.jobs) as pool:
        results = list(pool.map(run_job, jobs))
    lines, overlaps = (load_table(jobs, results), 0) if options.load else pause_table(jobs, results)
    print("\n".join(lines))
    return 1 if overlaps else 0 if all(results) else 2


if __name__ == "__main__":
    sys.exit(main())
