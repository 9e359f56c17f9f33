"""The command line of `python -m tests.chaos`."""

import argparse
import logging
import sys
import tempfile
import time
from pathlib import Path

import uvloop

from tests.process.chaos.exactly_once import Figures, exactly_once
from tests.process.chaos.report import Report
from tests.process.chaos.rolling import rolling_restart
from tests.process.chaos.run import Settings, run
from tests.process.history import Outcome

RESULTS = Path("chaos-results")


def main() -> None:
    """Run a chaos test, or merge earlier reports; exit with 1 if there are violations."""
    options = _parser().parse_args()
    if options.verbose:
        logging.basicConfig(level=logging.INFO, format="%(asctime)s %(message)s")
    if options.exactly_once:
        _run_exactly_once(options.exactly_once)
        return
    if options.add:
        report = Report()
        for path in options.add:
            report.add(Report.from_json(path.read_text(encoding="utf-8")))
    else:
        report = _run(options)
    sys.stdout.write(f"{report}\n")
    path = _report_path(options)
    if path:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(report.as_json(), encoding="utf-8")
        sys.stdout.write(f"\nwritten to {path}\n")
    sys.exit(1 if report.bad else 0)


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="python -m tests.chaos",
        description="Real sidecars under real faults; docs/internals/correctness.md.",
    )
    defaults = Settings(seed=1, seconds=120.0)
    parser.add_argument("--minutes", type=float, default=defaults.seconds / 60, metavar="M")
    parser.add_argument(
        "--seed", type=int, default=defaults.seed, metavar="S", help="of the faults"
    )
    parser.add_argument(
        "--members", type=int, default=defaults.members, metavar="N", help="at the start"
    )
    parser.add_argument(
        "--rate", type=float, default=defaults.per_s, metavar="N", help="messages per second"
    )
    parser.add_argument(
        "--report",
        type=Path,
        metavar="FILE",
        help=f"where to write it as JSON; default: below {RESULTS}, but not for --add",
    )
    parser.add_argument("--folder", type=Path, metavar="DIR", help="keep logs and notes here")
    parser.add_argument("--verbose", action="store_true", help="log every injected fault")
    parser.add_argument(
        "--rolling",
        action="store_true",
        help="instead: a rolling restart; use --rate 3000, or gaps in the load count as pauses",
    )
    parser.add_argument(
        "--exactly-once",
        type=int,
        metavar="N",
        help="instead: N store writes whose replies are lost",
    )
    parser.add_argument(
        "--add", type=Path, nargs="+", metavar="FILE", help="merge these reports instead of running"
    )
    return parser


def _report_path(options: argparse.Namespace) -> Path | None:
    """Return where to write the report, or None.

    A merged report is written only on request: next to its parts it would be merged again.
    """
    if options.report or options.add:
        path: Path | None = options.report
        return path
    return RESULTS / f"{time.strftime('%Y%m%d-%H%M%S')}-seed-{options.seed}.json"


def _run(options: argparse.Namespace) -> Report:
    if options.folder:
        options.folder.mkdir(parents=True, exist_ok=True)
        return _run_in(options, options.folder)
    with tempfile.TemporaryDirectory() as folder:
        return _run_in(options, Path(folder))


def _run_in(options: argparse.Namespace, folder: Path) -> Report:
    report: Report
    if options.rolling:
        report = uvloop.run(
            rolling_restart(folder, options.members, per_s=options.rate, seed=options.seed)
        )
        report.faults["request failed"] += (
            report.messages.total() - report.messages[Outcome.ACKNOWLEDGED]
        )
    else:
        report = uvloop.run(run(_settings(options), folder))
    return report


def _settings(options: argparse.Namespace) -> Settings:
    return Settings(
        seed=options.seed,
        seconds=options.minutes * 60,
        members=options.members,
        per_s=options.rate,
    )


def _run_exactly_once(writes: int) -> None:
    with tempfile.TemporaryDirectory() as folder:
        figures: Figures = uvloop.run(exactly_once(Path(folder), writes))
    sys.stdout.write(f"each applied exactly once: {figures}\n")
